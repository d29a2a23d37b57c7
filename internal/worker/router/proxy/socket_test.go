package proxy

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

// tcpPair returns both ends of a connection over loopback.
func tcpPair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer l.Close()
	near, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	must(t, err)
	far, err = l.AcceptTCP()
	must(t, err)
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	return near, far
}

func TestSocketTransfersMoreThanItsBuffers(t *testing.T) {
	near, far := tcpPair(t)
	a, b, want := newSocket(near), newSocket(far), make([]byte, 8<<20)
	rand.Read(want)
	go func() {
		a.Write(want)
		closeWrite(a)
	}()
	go func() {
		io.Copy(b, b)
		b.Close()
	}()
	if got, err := io.ReadAll(a); err != nil || !bytes.Equal(got, want) {
		t.Errorf("received %d bytes, %v", len(got), err)
	}
}

func TestSocketErrors(t *testing.T) {
	near, far := tcpPair(t)
	s, data := newSocket(near), make([]byte, 64<<20)
	expect := func(read, write error) {
		t.Helper()
		_, err := s.Read(data)
		if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "read" || !errors.Is(err, read) {
			t.Errorf("read: %v, want %v", err, read)
		}
		if _, err := s.Write(data); !errors.Is(err, write) {
			t.Errorf("write: %v, want %v", err, write)
		}
	}
	s.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
	s.SetWriteDeadline(time.Now().Add(50 * time.Millisecond))
	expect(os.ErrDeadlineExceeded, os.ErrDeadlineExceeded)
	s.SetDeadline(time.Time{})
	far.SetLinger(0)
	far.Close()
	expect(syscall.ECONNRESET, syscall.EPIPE)
	s.Close()
	expect(net.ErrClosed, net.ErrClosed)
}
