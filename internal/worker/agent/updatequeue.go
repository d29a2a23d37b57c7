package agent

import (
	"sync"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
)

// updateQueue receives network updates while earlier ones are being applied. It has no bound of its own: the updates
// that tasks cause are merged, and the stream ends with the session.
type updateQueue struct {
	// waiting has a value exactly while an update waits that no caller is about to pop.
	waiting chan struct{}

	mu    sync.Mutex
	queue netplan.Queue
}

// receive queues the updates of a stream until it ends, and returns its error.
func (q *updateQueue) receive(stream skepv1.Networks_WatchClient) error {
	for {
		u, err := stream.Recv()
		if err != nil {
			return err
		}
		q.mu.Lock()
		if q.queue.Len() == 0 {
			signal(q.waiting)
		}
		q.queue.Push(u)
		q.mu.Unlock()
	}
}

// pop returns the next update. The caller has received from waiting.
func (q *updateQueue) pop() *skepv1.NetworkUpdate {
	q.mu.Lock()
	defer q.mu.Unlock()
	u := q.queue.Pop()
	if q.queue.Len() > 0 {
		signal(q.waiting)
	}
	return u
}
