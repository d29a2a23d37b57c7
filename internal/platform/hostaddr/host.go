// Package hostaddr lists the addresses of this host, and chooses the one that `skep up` advertises for a new swarm. It
// keeps no state and sends no packet. Parsing and following an advertised address are left to node/address.
package hostaddr

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Address is a global unicast address of this host.
type Address struct {
	IP   netip.Addr
	Link string
	// Default is set for the source address of the default route of its family.
	Default bool
	// Virtual is set on a VPN, and on a bridge without a default route, such as one for virtual machines.
	Virtual bool
}

// String returns the address as in "10.0.0.5 on eth1".
func (a Address) String() string { return a.IP.String() + " on " + a.Link }

// OfContainers reports whether an interface belongs to container networks.
func OfContainers(link string) bool {
	for _, prefix := range []string{"docker", "skep", "br-", "veth"} {
		if strings.HasPrefix(link, prefix) {
			return true
		}
	}
	mesh, is := strings.CutPrefix(link, "ing") // the routing mesh's link: "ing" and the suffix of the local bridge's name
	return is && len(mesh) == 8
}

// DefaultSources returns the addresses from which this host sends to the Internet; zero for a family without a route.
func DefaultSources() (v4, v6 netip.Addr) {
	// Lookups follow policy routing, as VPNs use it. The destinations are reserved for documentation.
	return sourceFor("192.0.2.99"), sourceFor("3fff::99")
}

func sourceFor(destination string) netip.Addr {
	routes, err := netlink.RouteGet(net.ParseIP(destination))
	if err != nil || len(routes) == 0 || !routes[0].Src.IsGlobalUnicast() {
		return netip.Addr{}
	}
	source, _ := netip.AddrFromSlice(routes[0].Src)
	return source.Unmap()
}

// List returns the lasting addresses of the interfaces that are up, except those of containers.
func List() ([]Address, error) {
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list this host's addresses: %w", err)
	}
	v4, v6 := DefaultSources()
	var list []Address
	for _, a := range addrs {
		link, err := netlink.LinkByIndex(a.LinkIndex)
		if err != nil {
			continue // it was just removed
		}
		ip, _ := netip.AddrFromSlice(a.IP)
		ip, attrs := ip.Unmap(), link.Attrs()
		usable := attrs.Flags&net.FlagUp != 0 && attrs.Flags&net.FlagLoopback == 0 && !OfContainers(attrs.Name)
		temporary := ip.Is6() && a.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED) != 0
		if !usable || temporary || !ip.IsGlobalUnicast() {
			continue
		}
		isDefault := ip == v4 || a.Contains(v6.AsSlice()) // the IPv6 source may be a temporary address of this subnet
		vpn := slices.Contains([]string{"tuntap", "wireguard"}, link.Type())
		local := slices.Contains([]string{"bridge", "dummy", "vxlan"}, link.Type()) || attrs.Flags&net.FlagRunning == 0
		list = append(list, Address{IP: ip, Link: attrs.Name, Default: isDefault, Virtual: vpn || local && !isDefault})
	}
	return list, nil
}
