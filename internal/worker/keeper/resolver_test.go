package keeper

import (
	"net/netip"
	"testing"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
)

// A name that parses as an address is that address's reverse name.
func FuzzParseReverse(f *testing.F) {
	for _, seed := range []string{"4.1.0.10.in-addr.arpa.", "1.0.10.in-addr.arpa", "300.1.0.10.in-addr.arpa.", "x.ip6.arpa."} {
		f.Add(seed)
	}
	if name, err := dns.ReverseAddr("fd00::1"); err == nil {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		addr, ok := parseReverse(name)
		if !ok {
			return
		}
		back, err := dns.ReverseAddr(addr.String())
		if err != nil {
			t.Fatalf("%q reads as %s: %v", name, addr, err)
		}
		if again, ok := parseReverse(back); !ok || again != addr {
			t.Errorf("%q reads as %s, its name %q as %s, %v", name, addr, back, again, ok)
		}
	})
}

func TestParseReverse(t *testing.T) {
	for _, text := range []string{"10.0.1.4", "fd00::1", "2001:db8:0:1::ff"} {
		want := netip.MustParseAddr(text)
		name, err := dns.ReverseAddr(text)
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := parseReverse(name); !ok || got != want {
			t.Errorf("%s reads as %s, %v, want %s", name, got, ok, want)
		}
	}
}

// A link gives one container a private alias for another.
func TestLink(t *testing.T) {
	var table dnsnames.Table
	table.Merge(dnsnames.Update{Complete: true, Networks: []dnsnames.Network{{ID: "n"}}, Endpoints: []dnsnames.Endpoint{
		{Key: dnsnames.Key{Network: "n", Task: "1"}, Name: "db-1", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.2")}, Routable: true},
	}})
	for _, c := range []struct {
		links map[string]string
		want  int
	}{{map[string]string{"db": "db-1"}, 1}, {nil, 0}} {
		r := &resolver{Sandbox: Sandbox{Networks: []string{"n"}, Links: c.links}, lookup: func(f func(*dnsnames.Table)) { f(&table) }}
		m := new(dns.Msg)
		r.ours(m, dns.Question{Name: "DB.", Qtype: dns.TypeA, Qclass: dns.ClassINET})
		if len(m.Answer) != c.want {
			t.Errorf("links %v: %v", c.links, m.Answer)
		}
	}
}
