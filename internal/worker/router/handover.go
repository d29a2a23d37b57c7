package router

import (
	"net"
	"os"

	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
)

// maxHandovers bounds the connections that wait in UIConnections. Further ones are closed.
const maxHandovers = 256

// UIConnections returns the connections for the name of the web UI, which the receiver must close. Each begins with its
// TLS ClientHello, and has the client's address.
func (r *Router) UIConnections() <-chan net.Conn { return r.ui }

// takeHandover queues the socket that a process has sent, and closes files.
func (r *Router) takeHandover(h proxy.Handover, files []int) {
	if len(files) != 1 { // the daemon has no free descriptor
		_ = detached.CloseAll(files)
		return
	}
	file := os.NewFile(uintptr(files[0]), "client")
	c, err := net.FileConn(file)
	_ = file.Close()
	if err != nil {
		return
	}
	select {
	case r.ui <- &handedConn{Conn: c, client: net.TCPAddrFromAddrPort(h.Client), unread: h.Received}:
	default:
		_ = c.Close()
	}
}

// handedConn is a connection from which a router has read the first bytes.
type handedConn struct {
	net.Conn

	client net.Addr
	unread []byte
}

// Read returns those bytes first. Calls must not overlap.
func (c *handedConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

func (c *handedConn) RemoteAddr() net.Addr { return c.client }
