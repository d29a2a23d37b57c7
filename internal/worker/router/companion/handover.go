package companion

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/router/proxy"
)

// maxHandovers bounds the connections that wait to be sent to the daemon. Further ones are closed.
const maxHandovers = 256

// handover is a connection for the web UI. It owns fd.
type handover struct {
	proxy.Handover

	fd int
}

// queueHandover implements proxy.Options.HandOver. After a failure, the client sees its connection closed.
func (s *server) queueHandover(c net.Conn, h proxy.Handover) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(original uintptr) {
		fd, err := unix.FcntlInt(original, unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return
		}
		select {
		case s.handovers <- handover{Handover: h, fd: fd}:
		default:
			_ = unix.Close(fd)
		}
	})
}

// handOver sends a connection to the daemon, if there is one, and closes this process's copy.
func (s *server) handOver(h handover) {
	if s.daemon != nil {
		s.write(Status{Handover: &h.Handover}, h.fd)
	}
	_ = unix.Close(h.fd)
}
