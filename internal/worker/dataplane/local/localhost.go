package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Programs that connect to localhost try ::1 first, and some try nothing else. The kernel cannot forward IPv6 to an
// IPv4-only container, so this process proxies ::1 to 127.0.0.1, where the NAT rules take over. A port that is
// published only at ::1 is proxied directly. No other address is proxied, because its clients would appear as the host.

const (
	// localClients limits the concurrent clients of one port. Further TCP clients wait; further UDP clients are dropped.
	localClients = 1024
	// localIdle is the idle timeout of a UDP client.
	localIdle = 90 * time.Second
	// localTimeout is the timeout for connecting to a container.
	localTimeout = 10 * time.Second
)

// Localhost serves one published port at ::1.
type Localhost struct {
	ns   netns.NsHandle // of the machine
	to   atomic.Pointer[netip.AddrPort]
	end  context.CancelFunc
	done sync.WaitGroup
}

// serveLocalhost starts proxying a port at ::1. It returns nil for SCTP, without IPv6, and if another process has
// bound that port at ::1, which then keeps it.
func (h *Ports) serveLocalhost(protocol string, port uint16) *Localhost {
	at := netip.IPv6Loopback()
	l, _, err := h.serve(protocol, netip.AddrPortFrom(at, port), netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port))
	if errors.Is(err, unix.EADDRINUSE) {
		h.log.Info("published port is not reachable over IPv6: another process is listening on it", slog.String("address", at.String()),
			slog.String("port", fmt.Sprintf("%d/%s", port, protocol)))
	}
	return l
}

// serve proxies traffic from an IPv6 address. It returns the bound port, which is ephemeral if that of at is 0.
func (h *Ports) serve(protocol string, at, to netip.AddrPort) (*Localhost, uint16, error) {
	ctx, end := context.WithCancel(context.Background()) //nolint:forbidigo // it ends with the port
	l := &Localhost{ns: h.host.NS, end: end}
	l.to.Store(&to)
	var bound string
	err := kernel.Within(h.host.NS, func() error {
		var lc net.ListenConfig
		switch protocol {
		case "tcp":
			listener, err := lc.Listen(ctx, "tcp6", at.String())
			if err == nil {
				bound = listener.Addr().String()
				l.done.Go(func() { l.accept(ctx, listener) })
			}
			return err
		case "udp":
			socket, err := lc.ListenPacket(ctx, "udp6", at.String())
			if err == nil {
				bound = socket.LocalAddr().String()
				l.done.Go(func() { l.receive(ctx, socket) })
			}
			return err
		}
		return errors.ErrUnsupported
	})
	if err != nil {
		end()
		return nil, 0, err
	}
	port, err := netip.ParseAddrPort(bound)
	return l, port.Port(), err
}

// close stops the proxy and closes all its connections. It does nothing if l is nil.
func (l *Localhost) close() {
	if l != nil {
		l.end()
		l.done.Wait()
	}
}

// dial connects to the proxy's target.
func (l *Localhost) dial(ctx context.Context, network string) (c net.Conn, err error) {
	err = kernel.Within(l.ns, func() error {
		dialer := net.Dialer{Timeout: localTimeout}
		c, err = dialer.DialContext(ctx, network, l.to.Load().String())
		return err
	})
	return c, err
}

func (l *Localhost) accept(ctx context.Context, listener net.Listener) {
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() })
	defer stop()
	places := make(chan struct{}, localClients)
	for {
		select {
		case places <- struct{}{}:
		case <-ctx.Done():
			return
		}
		client, err := listener.Accept()
		switch {
		case ctx.Err() != nil:
			return
		case err != nil: // out of file descriptors, or the client disconnected
			<-places
			select {
			case <-time.After(10 * time.Millisecond):
			case <-ctx.Done():
			}
			continue
		}
		l.done.Go(func() {
			defer func() { <-places }()
			l.join(ctx, client)
		})
	}
}

// join copies data in both directions until both ends have closed or one has failed.
func (l *Localhost) join(ctx context.Context, client net.Conn) {
	server, err := l.dial(ctx, "tcp4")
	if err != nil {
		if c, ok := client.(*net.TCPConn); ok {
			_ = c.SetLinger(0) // send RST instead of FIN
		}
		_ = client.Close()
		return
	}
	end := func() { _, _ = client.Close(), server.Close() }
	stop := context.AfterFunc(ctx, end)
	defer stop()
	defer end()
	pass := func(to, from net.Conn) {
		if _, err := io.Copy(to, from); err != nil {
			end()
			return
		}
		if c, ok := to.(*net.TCPConn); ok {
			_ = c.CloseWrite()
		}
	}
	var back sync.WaitGroup
	back.Go(func() { pass(client, server) })
	pass(server, client)
	back.Wait()
}

// receive proxies datagrams and their replies, using a separate socket for each client.
func (l *Localhost) receive(ctx context.Context, socket net.PacketConn) {
	stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
	defer stop()
	var mu sync.Mutex
	clients := map[string]net.Conn{}
	buf := make([]byte, 1<<16)
	for {
		n, from, err := socket.ReadFrom(buf)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			continue // the error affects only one datagram
		}
		mu.Lock()
		server, many := clients[from.String()], len(clients) >= localClients
		mu.Unlock()
		if server == nil {
			if many {
				continue
			}
			server, err = l.dial(ctx, "udp4")
			if err != nil {
				continue
			}
			mu.Lock()
			clients[from.String()] = server
			mu.Unlock()
			l.done.Go(func() {
				l.answer(ctx, socket, from, server)
				mu.Lock()
				delete(clients, from.String())
				mu.Unlock()
			})
		}
		_ = server.SetReadDeadline(time.Now().Add(localIdle))
		_, _ = server.Write(buf[:n]) // UDP is best-effort
	}
}

// answer relays a container's datagrams to one client until both have been idle for localIdle.
func (l *Localhost) answer(ctx context.Context, socket net.PacketConn, client net.Addr, server net.Conn) {
	defer server.Close() //nolint:errcheck // nothing is buffered
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	buf := make([]byte, 1<<16)
	for {
		n, err := server.Read(buf)
		switch {
		case errors.Is(err, unix.ECONNREFUSED):
			continue // one datagram was refused; the container may listen later
		case err != nil:
			return
		}
		_ = server.SetReadDeadline(time.Now().Add(localIdle))
		_, _ = socket.WriteTo(buf[:n], client)
	}
}
