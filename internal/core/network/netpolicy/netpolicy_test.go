package netpolicy

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/access/teams"
)

// TestSources is the language of the label skep.reach, as a service of the stack shop writes it.
func TestSources(t *testing.T) {
	for _, c := range []struct{ text, want, err string }{
		{text: "", want: ""},
		{text: "web", want: "shop_web"},
		{text: "web:5432", want: "shop_web:5432"},
		{text: "web:5432, monitoring_prometheus", want: "shop_web:5432; monitoring_prometheus"},
		{text: "web:80 web:443/tcp\n", want: "shop_web:80, shop_web:443"},
		{text: "web:80, web", want: "shop_web"},
		{text: "web, web:80", want: "shop_web"},
		{text: "*:8080", want: "shop_*:8080"},
		{text: "monitoring_*:9100", want: "monitoring_*:9100"},
		{text: "/traefik:http", want: "/traefik:80"},
		{text: "/*:8000-8100/udp", want: "/*:8000-8100/udp"},
		{text: "web:dns", want: "shop_web:53, shop_web:53/udp"},
		{text: "web:dns/udp", want: "shop_web:53/udp"},
		{text: "a-b:1/SCTP", want: "shop_a-b:1/sctp"},

		{text: "web :80", err: "without a space"},
		{text: "web:", err: `port ""`},
		{text: "web:0", err: `port "0"`},
		{text: "web:65536", err: `port "65536"`},
		{text: "web:90-80", err: `port "90-80"`},
		{text: "web:80/icmp", err: "must be tcp, udp or sctp"},
		{text: "web:80/", err: "has no protocol"},
		{text: "web:wbe", err: "a name such as https"},
		{text: "we*", err: "not a valid service name"},
		{text: "web!", err: "not a valid service name"},
		{text: "/", err: "not a valid service name"},
		{text: "*_web", err: "not a valid service name"},
	} {
		got, err := ParseSources(c.text, "shop")
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%q: error %v, want one with %q", c.text, err, c.err)
			}
			continue
		}
		texts := make([]string, len(got))
		for i, s := range got {
			texts[i] = s.String()
		}
		if diff := cmp.Diff(c.want, strings.Join(texts, "; ")); diff != "" || err != nil {
			t.Errorf("%q (-want +got):\n%s%v", c.text, diff, err)
		}
	}
}

// TestPeerMatches: names mean one thing each, whatever services there are.
func TestPeerMatches(t *testing.T) {
	for _, c := range []struct {
		text, stack string
		yes, no     string
	}{
		{"web", "shop", "shop_web", "web shop_web2 other_web"},
		{"web", "", "web", "shop_web"},
		{"/web", "shop", "web", "shop_web"},
		{"*", "shop", "shop_web shop_a_b", "shopping_web shop web"},
		{"*", "", "web shop_web", ""},
		{"/*", "shop", "web shop_web", ""},
		{"blog_*", "shop", "blog_web Blog_web", "shop_web blog"},
		{"Blog_*", "shop", "blog_web", "shop_web"},
	} {
		w, err := parsePeer(c.text, c.stack)
		if err != nil {
			t.Fatal(err)
		}
		for name := range strings.FieldsSeq(c.yes) {
			if !w.Matches(teams.Owners{}, name) {
				t.Errorf("%s in stack %q does not mean %s", c.text, c.stack, name)
			}
		}
		for name := range strings.FieldsSeq(c.no) {
			if w.Matches(teams.Owners{}, name) {
				t.Errorf("%s in stack %q means %s", c.text, c.stack, name)
			}
		}
	}
}

// TestEgress is the language of the label skep.outward. The addresses are those of documentation.
func TestEgress(t *testing.T) {
	for _, c := range []struct{ text, lets, refuses, err string }{
		{text: "", lets: "198.51.100.7 2001:db8::1"},
		{text: "all", lets: "198.51.100.7"},
		{text: "none", refuses: "198.51.100.7 2001:db8::1"},
		{text: "198.51.100.0/24", lets: "198.51.100.7", refuses: "203.0.113.1 2001:db8::1"},
		{text: "198.51.100.7, 2001:db8::/32", lets: "198.51.100.7 2001:db8::1", refuses: "198.51.100.8"},
		{text: "not 198.51.100.0/24", lets: "203.0.113.1", refuses: "198.51.100.7"},
		{text: "198.51.100.0/24, not 198.51.100.7", lets: "198.51.100.8", refuses: "198.51.100.7 203.0.113.1"},
		{text: "all, NOT private", lets: "203.0.113.1", refuses: "10.1.2.3 fd00::1"},

		{text: "198.51.100.0/24:443", lets: "198.51.100.7:443", refuses: "198.51.100.7 198.51.100.7:80 203.0.113.1:443"},
		{
			text: "[2001:db8::/32]:https, 203.0.113.1:8000-8100", lets: "[2001:db8::1]:443 203.0.113.1:8050",
			refuses: "[2001:db8::1]:80 203.0.113.1:443",
		},
		{text: "all:443", lets: "198.51.100.7:443 [2001:db8::1]:443", refuses: "198.51.100.7:80 198.51.100.7"},
		{text: "not all:smtp", lets: "198.51.100.7:443 198.51.100.7", refuses: "198.51.100.7:25 [2001:db8::1]:25"},
		{text: "private:5432, 198.51.100.7", lets: "10.1.2.3:5432 198.51.100.7:25", refuses: "10.1.2.3:80"},

		{text: "198.51.100.7:0", err: "not a number from 1 to 65535"},
		{text: "198.51.100.7:", err: "not a number from 1 to 65535"},
		{text: "example.com:443", err: "not an address range"},
		{text: "2001:db8::/32:443", err: "[2001:db8::1]:443"},
		{text: "not", err: "must follow the keyword not"},
		{text: "not none", err: "must follow the keyword not"},
		{text: "not all", err: "must follow the keyword not"},
		{text: "none, 198.51.100.7", err: "use it alone"},
		{text: "all, 198.51.100.7", err: "remove either it or"},
		{text: "example.com", err: "not an address range"},
		{text: "198.51.100.0/33", err: "not an address range"},
		{text: "fe80::1%eth0", err: "not an address range"},
	} {
		o, err := ParseEgress(c.text)
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%q: error %v, want one with %q", c.text, err, c.err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%q: %v", c.text, err)
		}
		for text := range strings.FieldsSeq(c.lets) {
			if !lets(o, text) {
				t.Errorf("%q refuses %s", c.text, text)
			}
		}
		for text := range strings.FieldsSeq(c.refuses) {
			if lets(o, text) {
				t.Errorf("%q lets %s", c.text, text)
			}
		}
	}
}

// lets asks about an address, which may have a TCP port.
func lets(o Egress, text string) bool {
	if at, err := netip.ParseAddrPort(text); err == nil {
		return o.Allows(at.Addr(), TCP, uint32(at.Port()))
	}
	return o.Allows(netip.MustParseAddr(text), 0, 0)
}

// TestEgressAnd: of two rules, what both allow.
func TestEgressAnd(t *testing.T) {
	rules := []string{
		"", "none", "198.51.100.0/24", "198.51.100.7", "203.0.113.0/24, 198.51.100.0/25", "not 198.51.100.7",
		"198.51.0.0/16, not 198.51.100.0/24", "all:443", "198.51.100.0/24:400-450", "not 198.51.100.0/24:443",
	}
	addrs := []string{
		"198.51.100.7", "198.51.100.200", "198.51.1.1", "203.0.113.1", "2001:db8::1", "198.51.100.7:443", "198.51.100.7:410", "[2001:db8::1]:443",
	}
	for _, a := range rules {
		for _, b := range rules {
			x, _ := ParseEgress(a)
			y, _ := ParseEgress(b)
			for _, text := range addrs {
				if got, want := lets(x.And(y), text), lets(x, text) && lets(y, text); got != want {
					t.Errorf("%q and %q: %s %v, want %v", a, b, text, got, want)
				}
			}
		}
	}
}

func FuzzParseSources(f *testing.F) {
	f.Add("web:5432, monitoring_*:dns /*", "shop")
	f.Fuzz(func(t *testing.T, text, stack string) {
		got, err := ParseSources(text, stack)
		if err != nil || stack != "" && !names.MatchString(stack) {
			return
		}
		for _, s := range got {
			again, err := ParseSources(s.String(), "other")
			if err != nil || len(again) != 1 || again[0].Peer != s.Peer || len(again[0].Ports) != len(s.Ports) {
				t.Fatalf("%q became %v, and %q became %v, %v", text, s, s.String(), again, err)
			}
		}
	})
}

func FuzzParseEgress(f *testing.F) {
	f.Add("198.51.100.0/24, not 198.51.100.7")
	f.Add("private not cloud-credentials")
	f.Fuzz(func(t *testing.T, text string) {
		o, err := ParseEgress(text)
		if err == nil && o.Limited && len(o.Denied) == 0 && len(o.Allowed) == 0 && lets(o, "198.51.100.7") {
			t.Fatalf("%q lets everything", text)
		}
		for _, p := range slices.Concat(o.Allowed, o.Denied) {
			if again, err := ParseDestinations([]string{p.String()}); err != nil || len(again) != 1 || again[0] != p {
				t.Fatalf("%q has %v, which is read as %v, %v", text, p, again, err)
			}
		}
	})
}
