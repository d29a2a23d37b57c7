package tunnelbroker

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

// held is how many frames wait between the two ends, in each direction.
const held = 4

// relay is one tunnel, from the time it is requested.
type relay struct {
	term                 context.Context //nolint:containedctx // ends the tunnel
	id, nodeID, nodeName string
	// accepted is closed when the node has responded. If it refused, refusal is set first.
	accepted chan struct{}
	refusal  error

	toNode, toCaller *pipe
}

// pipe carries frames in one direction.
type pipe struct {
	// frames is closed by the sender after its last frame. why is then the error that interrupted
	// it, or nil.
	frames chan *skepv1.TunnelFrame
	why    error
	// gone is closed when the receiving end takes no more.
	gone chan struct{}
}

func newRelay(term context.Context, id, nodeID, nodeName string) *relay {
	pipes := func() *pipe {
		return &pipe{frames: make(chan *skepv1.TunnelFrame, held), gone: make(chan struct{})}
	}
	return &relay{
		term: term, id: id, nodeID: nodeID, nodeName: nodeName, accepted: make(chan struct{}), toNode: pipes(), toCaller: pipes(),
	}
}

// abandon ends a tunnel whose caller left before relaying began.
func (t *relay) abandon() {
	close(t.toNode.frames)
	close(t.toCaller.gone)
}

// carry relays frames between one end and the pipes until either end closes. lost is the error
// message that the other end receives if this one is interrupted.
func (t *relay) carry(s tunnel.Stream, in, out *pipe, lost string) error {
	defer close(in.gone)
	over := make(chan struct{})
	go func() { // ends with the stream, which ends with this call
		defer close(over)
		defer close(out.frames)
		out.why = receive(s, out, lost)
	}()
	for {
		select {
		case f, ok := <-in.frames:
			if !ok {
				return in.why
			}
			if err := s.Send(f); err != nil {
				return err
			}
		case <-over:
			return s.Context().Err()
		case <-t.term.Done():
			return errStopped()
		}
	}
}

// receive forwards the frames from one end until it closes, and returns an error if it was interrupted.
func receive(s tunnel.Stream, out *pipe, lost string) error {
	for {
		f, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return status.Error(codes.Unavailable, lost)
		}
		select {
		case out.frames <- f:
		case <-out.gone:
			return nil
		}
	}
}
