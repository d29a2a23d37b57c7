package proxy

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/rawsocket"
)

// socket is a TCP connection with the cheaper reads and writes of package rawsocket.
type socket struct {
	net.Conn

	raw           syscall.RawConn
	reads, writes transfer
}

// transfer is the call in progress in one direction of a socket. It replaces a closure, which each call would allocate.
type transfer struct {
	step func(fd uintptr) (done bool)

	mu     sync.Mutex // held for the whole call, like the locks of a net.TCPConn
	caller rawsocket.Caller
	data   []byte
	n      int
	errno  syscall.Errno
}

// newSocket returns a *socket for a TCP connection, and any other as it is.
func newSocket(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	s := &socket{Conn: c}
	s.raw, _ = tcp.SyscallConn() // fails only for the zero value
	s.reads.step, s.writes.step = s.reads.receive, s.writes.send
	return s
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.run(&s.reads, s.raw.Read, "read", p)
	if n == 0 && err == nil && len(p) > 0 {
		return 0, io.EOF
	}
	return n, err
}

func (s *socket) Write(p []byte) (int, error) {
	return s.run(&s.writes, s.raw.Write, "write", p)
}

func (s *socket) CloseWrite() error { return closeWrite(s.Conn) }

// run calls the step of a transfer until it is done. Its errors are those of a [net.TCPConn], which net/http inspects.
func (s *socket) run(t *transfer, poll func(func(uintptr) bool) error, op string, p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.data, t.n = p, 0
	err := poll(t.step)
	t.data = nil
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		failed.Op = op
	} else if t.errno != 0 {
		err = &net.OpError{Op: op, Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: os.NewSyscallError(op, t.errno)}
	}
	return t.n, err
}

func (t *transfer) receive(fd uintptr) (done bool) {
	t.n, t.errno = t.caller.Receive(fd, t.data, 0, nil)
	return t.errno != unix.EAGAIN
}

func (t *transfer) send(fd uintptr) (done bool) {
	for t.errno = 0; t.errno == 0 && t.n < len(t.data); {
		var n int
		n, t.errno = t.caller.Send(fd, t.data[t.n:], nil)
		t.n += n
	}
	return t.errno != unix.EAGAIN
}
