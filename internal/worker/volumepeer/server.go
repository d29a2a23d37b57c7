package volumepeer

import (
	"context"
	"sync"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.VolumePeersServer.
type Server struct {
	skepv1.UnimplementedVolumePeersServer

	// Caller returns the node that made a call. It is required.
	Caller func(ctx context.Context) (nodeID, addr string, err error)

	mu      sync.Mutex
	awaited map[ticket]*arrival
}

type ticket struct{ nodeID, text string }

// arrival passes a stream from Push to Await, and the result back. Both channels have room for one value.
type arrival struct {
	frames chan frames
	result chan error
}

// Await accepts one connection from a peer, and returns the result of receive. It calls ready once the peer can
// connect. The connection ends with ctx.
func (s *Server) Await(ctx context.Context, peer *skepv1.VolumePeer, ready func() error, receive func(*volumecall.Conn) error) error {
	key, a := ticket{peer.GetNodeId(), peer.GetTicket()}, &arrival{make(chan frames, 1), make(chan error, 1)}
	s.mu.Lock()
	if s.awaited == nil {
		s.awaited = map[ticket]*arrival{}
	}
	s.awaited[key] = a
	s.mu.Unlock()
	defer s.take(key)
	var once sync.Once
	end := func(err error) { once.Do(func() { a.result <- err }) }
	withdraw := func() { end(model.Errorf(model.Unavailable, "the leader has ended the copy")) }
	defer withdraw()
	defer context.AfterFunc(ctx, withdraw)() // which ends the stream, and so receive
	if err := ready(); err != nil {
		return err
	}
	select {
	case f := <-a.frames:
		err := receive(volumecall.New(&stream{frames: f}))
		if ctx.Err() == nil {
			end(err)
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// take removes and returns what awaits a ticket, or nil.
func (s *Server) take(key ticket) *arrival {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.awaited[key]
	delete(s.awaited, key)
	return a
}

// Push implements skepv1.VolumePeersServer.
func (s *Server) Push(call skepv1.VolumePeers_PushServer) error {
	nodeID, _, err := s.Caller(call.Context())
	if err != nil {
		return err
	}
	first, err := call.Recv()
	if err != nil {
		return err
	}
	a := s.take(ticket{nodeID, string(first.GetData())})
	if a == nil {
		return wire.ToStatus(model.Errorf(model.Denied, "the leader has not authorized node %s to send this volume", nodeID))
	}
	if err := call.Send(new(skepv1.VolumeFrame)); err != nil {
		return err
	}
	a.frames <- call
	return wire.ToStatus(<-a.result)
}
