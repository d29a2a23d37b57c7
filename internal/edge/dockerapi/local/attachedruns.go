package local

import (
	"net/http"
	"sync"

	"github.com/moby/moby/api/types/container"
)

// attachedRuns pairs the two requests of `docker run` and `docker start --attach`: the client attaches to a container
// that is not running, and then waits for its next exit or removal. Once it has the exit code, it ignores how the
// stream ends. So the wait is answered only after the output was sent, and fails if the daemon ends before that.
// The zero value is ready for use.
type attachedRuns struct {
	mu   sync.Mutex
	open map[string]chan struct{} // by container id; closed when the attachment ends
}

// begin records an attachment to a container that has yet to start.
func (r *attachedRuns) begin(id string) (end func()) {
	ended := make(chan struct{})
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open == nil {
		r.open = map[string]chan struct{}{}
	}
	r.open[id] = ended
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.open[id] == ended {
			delete(r.open, id)
		}
		close(ended)
	}
}

// take returns the latest attachment to a container, or nil. Each is returned once, so that a stalled client delays
// no wait but its own.
func (r *attachedRuns) take(id string) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	ended := r.open[id]
	delete(r.open, id)
	return ended
}

// outputDelivered returns a function that blocks until the attachment that belongs to a wait request has ended.
func (a *API) outputDelivered(r *http.Request, condition container.WaitCondition) (wait func()) {
	var ended <-chan struct{}
	if condition != container.WaitConditionNotRunning { // clients may wait for that before they read any output
		if c, err := a.engine.Inspect(r.Context(), target(r)); err == nil && !c.State.Running {
			ended = a.runs.take(c.ID)
		}
	}
	return func() {
		if ended != nil {
			select {
			case <-ended:
			case <-r.Context().Done():
			}
		}
	}
}
