package forwarder

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// requireAcks makes each write wait for TCP's acknowledgment. A write otherwise succeeds while the server is
// unreachable, and the kernel discards the data when it gives up.
func (s *stream) requireAcks() { s.acked = true }

// awaitAck returns when the server's host has acknowledged all that was written.
func (s *stream) awaitAck(ctx context.Context, deadline time.Time) error {
	conn := s.conn
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	for poll := backoff.New(backoff.Policy{First: 100 * time.Microsecond, Max: 100 * time.Millisecond}); ; {
		var (
			queued int
			failed error
		)
		err := raw.Control(func(fd uintptr) { queued, failed = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
		if err := errors.Join(err, failed); err != nil || queued == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return os.ErrDeadlineExceeded
		}
		select {
		case <-s.gone:
			return errors.New("the server closed the connection")
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(poll.Next()):
		}
	}
}
