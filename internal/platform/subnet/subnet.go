// Package subnet finds subnets that a host does not use yet.
//
// It has no state and does not inspect the host: callers list the routes of the relevant network namespace, and are
// responsible for claiming a subnet before another process does.
package subnet

import (
	"iter"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// Routed returns the IPv4 destinations of routes, excluding default routes.
func Routed(routes []netlink.Route) []netip.Prefix {
	var out []netip.Prefix
	for _, r := range routes {
		if r.Dst == nil {
			continue
		}
		if addr, ok := netip.AddrFromSlice(r.Dst.IP.To4()); ok {
			if bits, _ := r.Dst.Mask.Size(); bits > 0 {
				out = append(out, netip.PrefixFrom(addr, bits))
			}
		}
	}
	return out
}

// Free returns the first candidate that overlaps none of taken, and reports whether there is one.
func Free(taken []netip.Prefix, candidates iter.Seq[netip.Prefix]) (netip.Prefix, bool) {
next:
	for c := range candidates {
		for _, t := range taken {
			if c.Overlaps(t) {
				continue next
			}
		}
		return c, true
	}
	return netip.Prefix{}, false
}
