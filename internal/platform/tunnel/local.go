package tunnel

import (
	"bytes"
	"context"
	"io"

	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
)

// Stream is the broker's end of a tunnel's stream.
type Stream interface {
	Send(frame *skepv1.TunnelFrame) error
	Recv() (*skepv1.TunnelFrame, error)
	Context() context.Context
}

// OpenLocal is Open for a broker in this process, whose side of the call serve runs. It saves two of the four gRPC
// streams that data crosses from one node through the leader to another.
func OpenLocal(ctx context.Context, serve func(Stream) error, nodeID, handler string) (*Conn, error) {
	return open(ctx, func(ctx context.Context) (frames, error) {
		ctx, cancel := context.WithCancel(ctx)
		l := &local{
			ctx: ctx, toBroker: make(chan *skepv1.TunnelFrame), toCaller: make(chan *skepv1.TunnelFrame, localFrames),
			closed: make(chan struct{}),
		}
		go func() {
			defer cancel()
			defer close(l.toCaller)
			l.err = serve(localBroker{l})
			if ctx.Err() != nil {
				l.err = status.FromContextError(ctx.Err()).Err()
			} else if l.err == nil {
				l.err = io.EOF
			}
		}()
		return l, nil
	}, &skepv1.TunnelFrame{NodeId: nodeID, Handler: handler}, nodeID+"/"+handler)
}

// localFrames is how many frames wait for the caller before the broker blocks.
const localFrames = 32

// local is the caller's end of a stream in memory. It behaves like that of gRPC.
type local struct {
	ctx                context.Context //nolint:containedctx // ends with the stream
	toBroker, toCaller chan *skepv1.TunnelFrame
	closed             chan struct{} // closed by CloseSend
	err                error         // set before toCaller is closed
}

// Send implements frames. It copies the data, since the caller reuses its buffer.
func (l *local) Send(f *skepv1.TunnelFrame) error {
	f.Data = bytes.Clone(f.GetData())
	select {
	case l.toBroker <- f:
		return nil
	case <-l.ctx.Done():
		return io.EOF
	}
}

// Recv implements frames.
func (l *local) Recv() (*skepv1.TunnelFrame, error) {
	if f, ok := <-l.toCaller; ok {
		return f, nil
	}
	return nil, l.err
}

// CloseSend implements frames.
func (l *local) CloseSend() error {
	close(l.closed)
	return nil
}

// localBroker is the other end of a local stream.
type localBroker struct{ l *local }

// Send implements Stream.
func (b localBroker) Send(f *skepv1.TunnelFrame) error {
	select {
	case b.l.toCaller <- f:
		return nil
	case <-b.l.ctx.Done():
		return b.l.ctx.Err()
	}
}

// Recv implements Stream.
func (b localBroker) Recv() (*skepv1.TunnelFrame, error) {
	select {
	case f := <-b.l.toBroker:
		return f, nil
	case <-b.l.closed:
		return nil, io.EOF
	case <-b.l.ctx.Done():
		return nil, b.l.ctx.Err()
	}
}

// Context implements Stream.
func (b localBroker) Context() context.Context { return b.l.ctx }
