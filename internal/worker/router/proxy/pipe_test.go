package proxy

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// pipeBytes is the buffer of a connection in each direction.
const pipeBytes = 64 << 10

// stream is one direction of a pipe.
type stream struct {
	mu                  sync.Mutex
	changed             chan struct{} // closed and replaced by update
	data                bytes.Buffer
	ended, abandoned    bool // the writer, the reader has closed it
	readEnd, writingEnd time.Time
}

func (s *stream) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.signal()
}

func (s *stream) signal() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// await waits until ready is true or the deadline has passed. Callers hold mu.
func (s *stream) await(deadline *time.Time, ready func() bool) error {
	for {
		if !deadline.IsZero() && !time.Now().Before(*deadline) {
			return os.ErrDeadlineExceeded
		}
		if ready() {
			return nil
		}
		var late <-chan time.Time
		if !deadline.IsZero() {
			late = time.After(time.Until(*deadline))
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-late:
		}
		s.mu.Lock()
	}
}

// pipe is an in-memory connection with the buffers, deadlines and half-close of TCP, which net.Pipe lacks.
type pipe struct {
	in, out *stream
	peer    net.Addr
}

func (p *pipe) Read(b []byte) (int, error) {
	s := p.in
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.await(&s.readEnd, func() bool { return s.data.Len() > 0 || s.ended || s.abandoned }); err != nil {
		return 0, err
	}
	if s.abandoned {
		return 0, net.ErrClosed
	}
	s.signal()
	return s.data.Read(b)
}

func (p *pipe) Write(b []byte) (n int, err error) {
	s := p.out
	s.mu.Lock()
	defer s.mu.Unlock()
	for n < len(b) {
		if err := s.await(&s.writingEnd, func() bool { return s.data.Len() < pipeBytes || s.ended || s.abandoned }); err != nil {
			return n, err
		}
		if s.ended || s.abandoned {
			return n, io.ErrClosedPipe
		}
		part, _ := s.data.Write(b[n:min(len(b), n+pipeBytes-s.data.Len())])
		n += part
		s.signal()
	}
	return n, nil
}

func (p *pipe) CloseWrite() error {
	p.out.update(func() { p.out.ended = true })
	return nil
}

func (p *pipe) Close() error {
	p.in.update(func() { p.in.abandoned = true })
	return p.CloseWrite()
}

func (p *pipe) SetReadDeadline(t time.Time) error {
	p.in.update(func() { p.in.readEnd = t })
	return nil
}

func (p *pipe) SetWriteDeadline(t time.Time) error {
	p.out.update(func() { p.out.writingEnd = t })
	return nil
}

func (p *pipe) SetDeadline(t time.Time) error {
	_ = p.SetReadDeadline(t)
	return p.SetWriteDeadline(t)
}

func (p *pipe) LocalAddr() net.Addr  { return new(net.TCPAddr) }
func (p *pipe) RemoteAddr() net.Addr { return p.peer }

// port is a listener for pipes.
type port struct {
	*handoff

	number int
}

func newPort(number int) *port { return &port{newHandoff(), number} }

func (p *port) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6zero, Port: p.number} }

func (p *port) dial(from string) net.Conn {
	up, down := &stream{changed: make(chan struct{})}, &stream{changed: make(chan struct{})}
	p.put(&pipe{in: up, out: down, peer: &net.TCPAddr{IP: net.ParseIP(from), Port: 50000}})
	return &pipe{in: down, out: up, peer: p.Addr()}
}
