package proxy

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket is a TCP connection with cheaper reads and writes. Their system calls never block, so they are not announced to the
// scheduler. It would otherwise move to another thread whenever the kernel delivers a packet during a write.
type socket struct {
	net.Conn

	raw           syscall.RawConn
	reads, writes transfer
}

// transfer is the call in progress in one direction of a socket. It replaces a closure, which each call would allocate.
type transfer struct {
	step func(fd uintptr) (done bool)

	mu    sync.Mutex // held for the whole call, like the locks of a net.TCPConn
	data  []byte
	n     int
	errno syscall.Errno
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

// run calls the step of a transfer until it is done. Its errors are those of a net.TCPConn, which net/http inspects.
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
	t.n, t.errno = socketCall(unix.SYS_RECVFROM, fd, t.data, 0)
	return t.errno != unix.EAGAIN
}

func (t *transfer) send(fd uintptr) (done bool) {
	for t.errno = 0; t.errno == 0 && t.n < len(t.data); {
		var n int
		n, t.errno = socketCall(unix.SYS_SENDTO, fd, t.data[t.n:], unix.MSG_NOSIGNAL)
		t.n += n
	}
	return t.errno != unix.EAGAIN
}

// socketCall calls recvfrom or sendto on a non-blocking socket. p must not be empty.
func socketCall(call, fd uintptr, p []byte, flags uintptr) (int, syscall.Errno) {
	for {
		//nolint:gosec // the kernel uses the pointer only during the call
		n, _, errno := syscall.RawSyscall6(call, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)), flags, 0, 0)
		if errno == 0 {
			return int(n), 0
		}
		if errno != unix.EINTR {
			return 0, errno
		}
	}
}
