package keeper

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/miekg/dns"
)

// resolverAt serves DNS at an address in a namespace; it does not respond if answer is nil.
func (n *node) resolverAt(port int, addr string, answer func(m *dns.Msg)) {
	n.t.Helper()
	var packets net.PacketConn
	err := within(n.space, func() (err error) {
		packets, err = net.ListenPacket("udp4", fmt.Sprintf("%s:%d", addr, port))
		return err
	})
	if err != nil {
		n.t.Fatal(err)
	}
	ready := make(chan struct{})
	s := &dns.Server{
		PacketConn: packets, NotifyStartedFunc: func() { close(ready) },
		Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			if answer == nil {
				return
			}
			m := new(dns.Msg).SetReply(q)
			answer(m)
			_ = w.WriteMsg(m)
		}),
	}
	go func() { _ = s.ActivateAndServe() }()
	<-ready
	n.t.Cleanup(func() { _ = s.Shutdown() })
}

func says(addr string) func(m *dns.Msg) {
	return func(m *dns.Msg) {
		m.Answer = append(m.Answer, &dns.A{
			Hdr: dns.RR_Header{Name: m.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(addr),
		})
	}
}

func code(code int) func(m *dns.Msg) { return func(m *dns.Msg) { m.Rcode = code } }

// Any of the host's resolvers may respond, and their list is current for each query.
func TestHostResolvers(t *testing.T) {
	n := newNode(t)
	const port = 5353
	n.resolverAt(port, "127.0.0.53", says("192.0.2.53"))
	n.resolverAt(port, "127.0.1.1", says("192.0.2.1"))
	n.resolverAt(port, "127.0.1.2", nil)
	n.resolverAt(port, "127.0.1.3", code(dns.RcodeServerFailure))
	n.resolverAt(port, "127.0.1.4", code(dns.RcodeRefused))
	n.resolverAt(port, "127.0.1.5", code(dns.RcodeNameError))
	dir := t.TempDir()
	o := newOutside(n.space)
	o.port, o.files = port, []string{filepath.Join(dir, "resolv.conf"), filepath.Join(dir, "behind")}
	for _, c := range []struct {
		name, file, behind string
		want               string
	}{
		{"one", "nameserver 127.0.1.1\n", "", "192.0.2.1"},
		{"a change", "# nameserver 127.0.1.1\nsearch x\nnameserver 127.0.0.53\n", "", "192.0.2.53"},
		{"the first is silent", "nameserver 127.0.1.2\nnameserver 127.0.1.1\n", "", "192.0.2.1"},
		{"the first is not there", "nameserver 127.0.1.9\nnameserver 127.0.1.1\n", "", "192.0.2.1"},
		{"the first fails", "nameserver 127.0.1.3\nnameserver 127.0.1.1\n", "", "192.0.2.1"},
		{"the first refuses", "nameserver 127.0.1.4\nnameserver 127.0.1.1\n", "", "192.0.2.1"},
		{"the first knows no such name", "nameserver 127.0.1.5\nnameserver 127.0.1.1\n", "", "NXDOMAIN"},
		{"all fail", "nameserver 127.0.1.3\n", "", "SERVFAIL"},
		{"unreachable", "nameserver 127.0.1.9\n", "", "error"},
		{"the one of this machine is down", "nameserver 127.0.1.9\n", "nameserver 127.0.1.1\n", "192.0.2.1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for file, text := range map[string]string{o.files[0]: c.file, o.files[1]: c.behind} {
				if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			m, err := o.ask(-1, nil, new(dns.Msg).SetQuestion("example.org.", dns.TypeA), false)
			got := "error"
			if err == nil {
				got = dns.RcodeToString[m.Rcode]
				if len(m.Answer) > 0 {
					got = m.Answer[0].(*dns.A).A.String()
				}
			}
			if got != c.want {
				t.Errorf("%s, %v, want %s", got, err, c.want)
			}
		})
	}
}

// A host without resolvers uses Docker's defaults.
func TestNoResolvers(t *testing.T) {
	o := newOutside(-1)
	o.files = []string{filepath.Join(t.TempDir(), "missing")}
	if got := o.servers(); len(got) != 2 || got[0] != netip.MustParseAddr("8.8.8.8") {
		t.Errorf("resolvers %v", got)
	}
}

// The server has no TCP, and ignores the size that a query allows.
func TestOversizedResponse(t *testing.T) {
	n := newNode(t)
	const port, records = 5353, 200
	n.resolverAt(port, "127.0.1.1", func(m *dns.Msg) {
		for i := range records {
			says(fmt.Sprint("192.0.2.", i))(m)
		}
	})
	plain := new(dns.Msg).SetQuestion("example.org.", dns.TypeA)
	for name, q := range map[string]*dns.Msg{"plain": plain, "EDNS": plain.Copy().SetEdns0(1232, false)} {
		for _, tcp := range []bool{false, true} {
			m, err := askOne(n.space, netip.AddrPortFrom(netip.MustParseAddr("127.0.1.1"), port), q, tcp)
			if err != nil || len(m.Answer) != records {
				t.Errorf("%s, TCP %t: not all records: %v", name, tcp, err)
			}
		}
	}
}
