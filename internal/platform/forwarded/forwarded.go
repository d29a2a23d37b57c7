// Package forwarded finds the client of a request that has passed through proxies. It has no state, and leaves it to its
// callers which proxies to trust.
package forwarded

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Client returns the last address in X-Forwarded-For that is not a trusted proxy; the client could have forged those
// before it. If that entry is malformed, the result is the zero address, which no allow-list contains. peer must be a
// trusted proxy.
func Client(h http.Header, peer netip.Addr, trusted []netip.Prefix) netip.Addr {
	for _, list := range slices.Backward(h["X-Forwarded-For"]) {
		for _, item := range slices.Backward(strings.Split(list, ",")) {
			item = strings.TrimSpace(item)
			addr, err := netip.ParseAddr(item)
			if err != nil {
				withPort, _ := netip.ParseAddrPort(item)
				addr = withPort.Addr()
			}
			peer = addr.Unmap().WithZone("")
			if !slices.ContainsFunc(trusted, func(p netip.Prefix) bool { return p.Contains(peer) }) {
				return peer
			}
		}
	}
	return peer
}
