package subnet

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestFree(t *testing.T) {
	var routes []netlink.Route
	for _, text := range []string{"0.0.0.0/0", "10.1.0.0/16", "10.2.3.0/24", "fd00::/8"} {
		_, to, err := net.ParseCIDR(text)
		if err != nil {
			t.Fatal(err)
		}
		routes = append(routes, netlink.Route{Dst: to})
	}
	taken := Routed(append(routes, netlink.Route{})) // a default route may have no destination
	if want := []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("10.2.3.0/24")}; !slices.Equal(taken, want) {
		t.Errorf("taken are %v, want %v", taken, want)
	}
	candidates := func(list ...string) func(func(netip.Prefix) bool) {
		return func(yield func(netip.Prefix) bool) {
			for _, text := range list {
				if !yield(netip.MustParsePrefix(text)) {
					return
				}
			}
		}
	}
	// One lies within a network that is taken, one around another.
	if got, ok := Free(taken, candidates("10.1.9.0/24", "10.2.0.0/16", "10.3.0.0/16", "10.4.0.0/16")); !ok || got.String() != "10.3.0.0/16" {
		t.Errorf("free is %v, %v", got, ok)
	}
	if got, ok := Free(taken, candidates("10.1.9.0/24")); ok {
		t.Errorf("%v is free", got)
	}
}
