package keeper

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
)

const (
	// quiet is the UDP read timeout. It is long so that an idle resolver rarely wakes.
	quiet = 24 * time.Hour
	// finishTimeout is how long a replaced resolver may take to drain its forwarded queries and open connections.
	finishTimeout = 15 * time.Second
)

// resolver serves DNS for one sandbox.
type resolver struct {
	Sandbox

	sockets sockets
	lookup  func(f func(t *dnsnames.Table))
	outside *outside
	counts  *counts
	space   int // the sandbox's network namespace, for querying Servers; else -1

	udp, tcp *dns.Server
	listener net.Listener
	done     sync.WaitGroup
}

// start starts serving on the sockets and takes ownership of them.
func (r *resolver) start() error {
	r.space = -1
	if len(r.Servers) > 0 {
		var err error
		r.space, err = spaceOf(r.sockets.udp)
		if err != nil {
			return errors.Join(err, r.sockets.close())
		}
	}
	packets, err := adopt(r.sockets.udp, net.FilePacketConn)
	if err != nil {
		return errors.Join(err, r.sockets.close())
	}
	r.listener, err = adopt(r.sockets.tcp, net.FileListener)
	if err != nil {
		return errors.Join(err, packets.Close(), r.sockets.close())
	}
	if udp, ok := packets.(*net.UDPConn); ok {
		packets = &inlineConn{UDPConn: udp, r: r, out: make([]byte, dns.MinMsgSize)}
	}
	r.udp, r.tcp = &dns.Server{PacketConn: packets, Handler: r, ReadTimeout: quiet}, &dns.Server{Listener: r.listener, Handler: r}
	for _, server := range []*dns.Server{r.udp, r.tcp} {
		ready := make(chan struct{})
		server.NotifyStartedFunc = sync.OnceFunc(func() { close(ready) })
		r.done.Go(func() {
			_ = server.ActivateAndServe() // ends when the socket is closed
		})
		<-ready
	}
	return nil
}

// adopt calls connect with a duplicate of fd.
func adopt[C any](fd int, connect func(*os.File) (C, error)) (c C, err error) {
	own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return c, fmt.Errorf("take over socket: %w", err)
	}
	f := os.NewFile(uintptr(own), "resolver")
	defer f.Close() //nolint:errcheck // the connection has its own
	return connect(f)
}

// close stops the resolver of a sandbox that was dropped.
func (r *resolver) close() {
	for _, server := range []*dns.Server{r.udp, r.tcp} {
		_ = server.Shutdown() // the server was started, so there is no error
	}
	r.free()
}

// finish drains the queries in flight and leaves new ones to the resolver that shares the sockets.
func (r *resolver) finish() {
	ctx, cancel := context.WithTimeout(context.Background(), finishTimeout) //nolint:forbidigo // bounded; there is no caller to cancel it
	defer cancel()
	_ = r.listener.Close()         // accepted connections continue until idle
	_ = r.udp.ShutdownContext(ctx) // waits for queries in flight
	ended := make(chan struct{})
	go func() {
		r.done.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-ctx.Done():
	}
	r.free()
}

func (r *resolver) free() {
	_ = r.sockets.close()
	if r.space >= 0 {
		_ = unix.Close(r.space)
	}
}

// ServeDNS implements dns.Handler.
func (r *resolver) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	_, tcp := w.RemoteAddr().(*net.TCPAddr)
	m := r.answer(q, tcp)
	if !tcp {
		m.Truncate(udpSize(q))
	}
	_ = w.WriteMsg(m) // the client is gone or will retry
}

// udpSize returns the size of the largest UDP response that the sender of a query accepts.
func udpSize(q *dns.Msg) int {
	if o := q.IsEdns0(); o != nil {
		return max(dns.MinMsgSize, int(o.UDPSize()))
	}
	return dns.MinMsgSize
}

func (r *resolver) answer(q *dns.Msg, tcp bool) *dns.Msg {
	m, done := r.answerLocally(q)
	if done {
		return m
	}
	answer, err := r.outside.ask(r.space, r.Servers, q, tcp)
	if err != nil {
		r.counts.failed.Add(1)
		m.Rcode = dns.RcodeServerFailure
		return m
	}
	r.counts.host.Add(1)
	return answer
}

// answerLocally returns the response to a query. If it needs an upstream server, done is false and m is empty.
func (r *resolver) answerLocally(q *dns.Msg) (m *dns.Msg, done bool) {
	m = new(dns.Msg)
	m.SetReply(q)
	m.RecursionAvailable = true
	if o := q.IsEdns0(); o != nil {
		m.SetEdns0(4096, false)
	}
	switch {
	case q.Opcode != dns.OpcodeQuery:
		m.Rcode = dns.RcodeNotImplemented
		return m, true
	case len(q.Question) != 1:
		m.Rcode = dns.RcodeFormatError
		return m, true
	}
	question := q.Question[0]
	if question.Qclass == dns.ClassINET && r.ours(m, question) {
		r.counts.skep.Add(1)
		return m, true
	}
	if !r.Outside {
		// A container with only internal networks must neither resolve external names nor leak queries.
		r.counts.unknown.Add(1)
		m.Rcode = dns.RcodeNameError
		return m, true
	}
	return m, false
}

// ours answers a query for one of the swarm's names. It returns false for other names.
func (r *resolver) ours(m *dns.Msg, question dns.Question) bool {
	header := dns.RR_Header{Name: question.Name, Rrtype: question.Qtype, Class: dns.ClassINET} // TTL 0: do not cache
	if addr, ok := parseReverse(question.Name); ok {
		var name string
		var known bool
		r.lookup(func(t *dnsnames.Table) { name, known = t.Reverse(r.Networks, addr) })
		switch {
		case !known:
			return false
		case name == "":
			m.Rcode = dns.RcodeNameError
		case question.Qtype == dns.TypePTR:
			m.Answer = append(m.Answer, &dns.PTR{Hdr: header, Ptr: dns.Fqdn(name)})
		}
		return true
	}
	name := strings.ToLower(strings.TrimSuffix(question.Name, "."))
	var answer dnsnames.Answer
	r.lookup(func(t *dnsnames.Table) {
		if to := r.Links[name]; to != "" {
			answer = t.Lookup(r.Networks, to)
		}
		if !answer.Known {
			answer = t.LookupFor(r.stack(t), r.Networks, name)
		}
	})
	if own, ok := r.Own[name]; ok && len(answer.Addrs) == 0 {
		answer = dnsnames.Answer{Known: true, Addrs: slices.Clone(own)}
	}
	if !answer.Known {
		return false
	}
	// Shuffle, so that clients that use the first address spread their load.
	rand.Shuffle(len(answer.Addrs), func(i, j int) { answer.Addrs[i], answer.Addrs[j] = answer.Addrs[j], answer.Addrs[i] })
	for _, a := range answer.Addrs {
		switch {
		case a.Is4() && question.Qtype == dns.TypeA:
			m.Answer = append(m.Answer, &dns.A{Hdr: header, A: a.AsSlice()})
		case a.Is6() && question.Qtype == dns.TypeAAAA:
			m.Answer = append(m.Answer, &dns.AAAA{Hdr: header, AAAA: a.AsSlice()})
		}
	}
	return true
}

// stack returns the container's stack. It uses the container's own names, which are known before the managers have
// published its endpoints.
func (r *resolver) stack(t *dnsnames.Table) string {
	for name := range r.Own {
		if stack := t.StackOf(name); stack != "" {
			return stack
		}
	}
	return ""
}

// parseReverse reads a name below in-addr.arpa or ip6.arpa as the address it stands for.
func parseReverse(name string) (netip.Addr, bool) {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	if rest, ok := strings.CutSuffix(name, ".in-addr.arpa"); ok {
		labels := strings.Split(rest, ".")
		if len(labels) != 4 {
			return netip.Addr{}, false
		}
		var b [4]byte
		for i, l := range labels {
			n, err := strconv.ParseUint(l, 10, 8)
			if err != nil {
				return netip.Addr{}, false
			}
			b[3-i] = byte(n)
		}
		return netip.AddrFrom4(b), true
	}
	rest, ok := strings.CutSuffix(name, ".ip6.arpa")
	if !ok || len(rest) != 63 {
		return netip.Addr{}, false
	}
	var digits []byte
	for i := len(rest) - 1; i >= 0; i -= 2 {
		digits = append(digits, rest[i])
		if i > 0 && rest[i-1] != '.' {
			return netip.Addr{}, false
		}
	}
	b, err := hex.DecodeString(string(digits))
	if err != nil || len(b) != 16 {
		return netip.Addr{}, false
	}
	return netip.AddrFrom16([16]byte(b)), true
}
