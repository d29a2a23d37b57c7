package registries

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// lookupTimeout bounds how long it may take to find out whether a name is in an insecure network.
const lookupTimeout = 5 * time.Second

// insecure reports whether a registry may speak plain HTTP or show any certificate: as with Docker, one on
// this machine, and one that is in Insecure by its name or by one of its addresses.
func (s *Settings) insecure(ctx context.Context, host string) bool {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	if host == Hub || name == "" {
		return false
	}
	if name == "localhost" || slices.Contains(s.Insecure, host) || slices.Contains(s.Insecure, name) {
		return true
	}
	addrs := []netip.Addr{}
	if addr, err := netip.ParseAddr(name); err == nil {
		addrs = append(addrs, addr)
	} else {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		addrs, _ = net.DefaultResolver.LookupNetIP(ctx, "ip", name) // an unresolvable name fails later with its own error
	}
	return slices.ContainsFunc(addrs, func(addr netip.Addr) bool {
		addr = addr.Unmap()
		return addr.IsLoopback() || slices.ContainsFunc(s.Insecure, func(entry string) bool {
			network, err := netip.ParsePrefix(entry)
			return err == nil && network.Contains(addr)
		})
	})
}
