package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

const (
	// maxForwards limits concurrent forwarded queries; further ones fail with SERVFAIL.
	maxForwards = 1024
	// hedgeDelay is how long to wait for one server before also querying the next.
	hedgeDelay = time.Second
	// forwardTimeout is the timeout for one upstream query.
	forwardTimeout = 4 * time.Second
	// attempts is the minimum number of attempts before a query fails, since packets get lost.
	attempts = 3
)

// outside forwards queries for unknown names to upstream DNS servers.
type outside struct {
	space  int           // the host's network namespace
	tokens chan struct{} // semaphore that limits forwarded queries
	// files list the host's resolvers. They are read for every query, because they may change at any time. The
	// second lists the upstreams of a local stub resolver, as a fallback if the stub does not respond.
	files []string
	port  uint16 // of all resolvers
}

func newOutside(space int) *outside {
	return &outside{
		space: space, tokens: make(chan struct{}, maxForwards), port: 53,
		files: []string{"/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"},
	}
}

// servers returns the host's resolvers in query order, or Docker's defaults if the host has none.
func (o *outside) servers() []netip.Addr {
	var out []netip.Addr
	for _, file := range o.files {
		data, err := os.ReadFile(file)
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(data)) {
			fields := strings.Fields(line)
			if len(fields) < 2 || fields[0] != "nameserver" {
				continue
			}
			if a, err := netip.ParseAddr(fields[1]); err == nil && !slices.Contains(out, a) {
				out = append(out, a)
			}
		}
		if slices.ContainsFunc(out, func(a netip.Addr) bool { return !a.IsLoopback() }) {
			return out
		}
	}
	if len(out) == 0 {
		out = []netip.Addr{netip.AddrFrom4([4]byte{8, 8, 8, 8}), netip.AddrFrom4([4]byte{8, 8, 4, 4})}
	}
	return out
}

type told struct {
	answer *dns.Msg
	err    error
}

// good reports whether a response is usable. After an error, SERVFAIL or REFUSED, another server may do better.
func (t told) good() bool {
	return t.err == nil && t.answer.Rcode != dns.RcodeServerFailure && t.answer.Rcode != dns.RcodeRefused
}

// ask forwards a query to servers from the network namespace space or, if servers is empty, to the host's resolvers
// from the host's namespace. It queries the next server when one fails or is slow, and returns the first usable
// response.
func (o *outside) ask(space int, servers []netip.Addr, q *dns.Msg, tcp bool) (*dns.Msg, error) {
	select {
	case o.tokens <- struct{}{}:
		defer func() { <-o.tokens }()
	default:
		return nil, errors.New("too many pending DNS queries")
	}
	if len(servers) == 0 {
		space, servers = o.space, o.servers()
	}
	count := max(len(servers), attempts)
	answers := make(chan told, count)
	slow := time.NewTimer(hedgeDelay)
	defer slow.Stop()
	asked, waiting := 0, 0
	next := func() {
		if asked == count {
			return
		}
		server := netip.AddrPortFrom(servers[asked%len(servers)], o.port)
		asked++
		waiting++
		go func() {
			answer, err := askOne(space, server, q, tcp)
			answers <- told{answer, err}
		}()
		slow.Reset(hedgeDelay)
	}
	var last told
	for next(); waiting > 0; {
		select {
		case t := <-answers:
			waiting--
			if t.good() {
				return t.answer, nil
			}
			if last.answer == nil {
				last = t
			}
			next()
		case <-slow.C:
			next()
		}
	}
	if last.answer != nil {
		return last.answer, nil
	}
	return nil, last.err
}

// askOne queries one server, and retries over TCP if the response is truncated. A query for TCP falls back to UDP,
// since a server that sends large responses over UDP may have no TCP at all.
func askOne(space int, server netip.AddrPort, q *dns.Msg, tcp bool) (*dns.Msg, error) {
	if tcp {
		whole, err := queryOver(space, "tcp", server, q)
		if err == nil {
			return whole, nil
		}
		if answer, udpErr := queryOver(space, "udp", server, q); udpErr == nil && !answer.Truncated {
			return answer, nil
		}
		return nil, err
	}
	answer, err := queryOver(space, "udp", server, q)
	if err == nil && answer.Truncated {
		if whole, err := queryOver(space, "tcp", server, q); err == nil {
			return whole, nil
		}
	}
	return answer, err
}

// queryOver sends a query on a connection of its own, and returns the response.
func queryOver(space int, network string, server netip.AddrPort, q *dns.Msg) (*dns.Msg, error) {
	dialer := net.Dialer{Timeout: forwardTimeout}
	var conn net.Conn
	if err := within(space, func() (err error) {
		ctx := context.Background() //nolint:forbidigo // the dialer's timeout ends it
		conn, err = dialer.DialContext(ctx, network, server.String())
		return err
	}); err != nil {
		return nil, fmt.Errorf("query %s: %w", server, err)
	}
	defer conn.Close() //nolint:errcheck // only the response matters
	ask := q.Copy()
	ask.Id = dns.Id()
	answer, err := roundTrip(&dns.Conn{Conn: conn}, ask)
	if err != nil {
		return nil, fmt.Errorf("query %s: %w", server, err)
	}
	answer.Id = q.Id
	return answer, nil
}

// roundTrip writes a query and reads until its response. Some routers exceed the size that a query allows for UDP, so it
// accepts a datagram of any size.
func roundTrip(c *dns.Conn, q *dns.Msg) (*dns.Msg, error) {
	if err := c.SetDeadline(time.Now().Add(forwardTimeout)); err != nil {
		return nil, err
	}
	if err := c.WriteMsg(q); err != nil {
		return nil, err
	}
	for {
		if packets, ok := c.Conn.(*net.UDPConn); ok {
			size, err := awaitDatagram(packets)
			if err != nil {
				return nil, err
			}
			c.UDPSize = uint16(min(size, dns.MaxMsgSize))
		}
		answer, err := c.ReadMsg()
		if err != nil || answer.Id == q.Id {
			return answer, err
		}
	}
}

// awaitDatagram returns the size of the next datagram without reading it, so that pending queries hold no large buffers.
func awaitDatagram(c *net.UDPConn) (size int, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	waitErr := raw.Read(func(fd uintptr) bool {
		size, _, err = unix.Recvfrom(int(fd), nil, unix.MSG_PEEK|unix.MSG_TRUNC)
		return !errors.Is(err, unix.EAGAIN)
	})
	return size, cmp.Or(waitErr, err)
}
