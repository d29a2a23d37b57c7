package tunnel

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// maxData is the maximum payload of a frame. With framing it fits in 32 KB; gRPC's next buffer size is 1 MB, which
	// it would zero for every frame.
	maxData = 32<<10 - 64
	// partingTimeout bounds how long Close waits until the other end has read everything.
	partingTimeout = 10 * time.Second
)

// frames is one end's gRPC stream.
type frames interface {
	Send(frame *skepv1.TunnelFrame) error
	Recv() (*skepv1.TunnelFrame, error)
	CloseSend() error
}

// Conn is one end of a tunnel. It is a [net.Conn] without deadlines for writes.
type Conn struct {
	stream frames
	addr   addr
	// cancel ends the stream at once.
	cancel context.CancelFunc
	// accepted is set on the node's end. It needs no timeout after Close, because the caller ends the tunnel when it
	// has read everything or gives up.
	accepted bool

	// incoming carries received data. Before it is closed, failure is set to the reason, which is io.EOF if the other
	// end closed the tunnel.
	incoming chan []byte
	failure  error
	// over is closed when the stream has ended.
	over chan struct{}
	// rest is the unread part of the last frame, and eof marks the end of the data. The reader owns both.
	rest []byte
	eof  bool

	sending sync.Mutex // held while a frame is sent
	ended   bool       // guarded by sending: no more data may be sent
	closing sync.Once
	closed  chan struct{} // closed by Close

	mu       sync.Mutex
	deadline time.Time     // of reads; zero for none
	moved    chan struct{} // closed and replaced when deadline changed
}

// newConn returns a Conn and starts to receive. cancel must end the stream.
func newConn(stream frames, where string, cancel context.CancelFunc) *Conn {
	c := &Conn{
		stream: stream, addr: addr(where), cancel: cancel, incoming: make(chan []byte), over: make(chan struct{}),
		closed: make(chan struct{}), moved: make(chan struct{}),
	}
	go c.receive()
	return c
}

func (c *Conn) receive() {
	defer close(c.over)
	defer close(c.incoming)
	ended := false
	for {
		f, err := c.stream.Recv()
		if err == nil && f.GetError() != "" {
			err = status.Error(codes.Code(f.GetCode()), f.GetError())
		}
		if err != nil {
			c.failure = err
			if !errors.Is(err, io.EOF) {
				c.failure = wire.FromStatus(err)
			}
			return
		}
		if len(f.GetData()) > 0 && !ended {
			select {
			case c.incoming <- f.GetData():
			case <-c.closed: // closed locally; discard the data
			}
		}
		if f.GetEnd() && !ended {
			ended = true
			select {
			case c.incoming <- nil:
			case <-c.closed:
			}
		}
	}
}

// Read returns [io.EOF] when the other end has no more data, and the error of the node's handler
// if that failed.
func (c *Conn) Read(p []byte) (int, error) {
	for len(c.rest) == 0 {
		if len(p) == 0 {
			return 0, nil
		}
		if c.eof {
			return 0, io.EOF
		}
		data, err := c.next()
		if err != nil {
			return 0, err
		}
		c.rest = data
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// next returns the next data, or an error if the deadline passes or the tunnel ends.
func (c *Conn) next() ([]byte, error) {
	for {
		c.mu.Lock()
		deadline, moved := c.deadline, c.moved
		c.mu.Unlock()
		var late <-chan time.Time
		if !deadline.IsZero() {
			left := time.Until(deadline)
			if left <= 0 {
				return nil, os.ErrDeadlineExceeded
			}
			timer := time.NewTimer(left)
			defer timer.Stop()
			late = timer.C
		}
		select {
		case data, ok := <-c.incoming:
			switch {
			case !ok:
				return nil, c.failure
			case data == nil:
				c.eof = true
				return nil, io.EOF
			}
			return data, nil
		case <-c.closed:
			return nil, net.ErrClosed
		case <-late:
			return nil, os.ErrDeadlineExceeded
		case <-moved:
		}
	}
}

// Write blocks while the other end does not read.
func (c *Conn) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		part := p[:min(len(p), maxData)]
		if err := c.send(&skepv1.TunnelFrame{Data: part}); err != nil {
			return n, err
		}
		n, p = n+len(part), p[len(part):]
	}
	return n, nil
}

// CloseWrite half-closes the tunnel: the other end reads EOF, and this end can still read.
func (c *Conn) CloseWrite() error { return c.send(&skepv1.TunnelFrame{End: true}) }

// send sends a frame. One that ends the data is the last.
func (c *Conn) send(f *skepv1.TunnelFrame) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	if c.ended {
		return net.ErrClosed
	}
	c.ended = f.GetEnd() || f.GetError() != ""
	err := c.stream.Send(f)
	if errors.Is(err, io.EOF) { // the stream has ended; Read returns the reason
		return io.ErrClosedPipe
	}
	return err
}

// Close ends the tunnel. What was written before still arrives: from a node however slowly the caller reads, from the
// caller if the node reads it within partingTimeout.
func (c *Conn) Close() error {
	c.part(nil)
	return nil
}

// part is Close with a reason that the other end reads as its error.
func (c *Conn) part(reason error) {
	c.closing.Do(func() {
		close(c.closed)
		late := time.AfterFunc(partingTimeout, c.cancel)
		if c.accepted {
			late.Stop()
		}
		go func() { // a write in progress may block until the timeout
			if reason != nil {
				s := status.Convert(wire.ToStatus(reason))
				_ = c.send(&skepv1.TunnelFrame{Error: s.Message(), Code: uint32(s.Code())}) // the other end may be gone
			}
			c.sending.Lock()
			c.ended = true
			_ = c.stream.CloseSend() // never fails
			c.sending.Unlock()
			<-c.over
			late.Stop()
			c.cancel()
		}()
	})
}

// breakOff aborts the tunnel, so that the other end sees an error rather than EOF.
func (c *Conn) breakOff() {
	c.closing.Do(func() {
		close(c.closed)
		c.cancel()
	})
}

// SetReadDeadline sets the deadline for future and pending reads. The zero time means no deadline.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	close(c.moved)
	c.moved = make(chan struct{})
	return nil
}

// SetDeadline is SetReadDeadline: writes have none.
func (c *Conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// SetWriteDeadline does nothing: a write ends when the other end reads or is gone.
func (c *Conn) SetWriteDeadline(time.Time) error { return nil }

// LocalAddr implements [net.Conn].
func (c *Conn) LocalAddr() net.Addr { return c.addr }

// RemoteAddr implements [net.Conn].
func (c *Conn) RemoteAddr() net.Addr { return c.addr }

// addr is the name of a tunnel's handler.
type addr string

// Network implements [net.Addr].
func (addr) Network() string { return "tunnel" }

// String implements [net.Addr].
func (a addr) String() string { return string(a) }
