package kernel

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// IPNet returns an address with its prefix length as the netlink library wants it.
func IPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// LocalMAC derives a hardware address from an IP address, so that neighbours' caches stay right
// when a container comes back.
func LocalMAC(a netip.Addr) net.HardwareAddr {
	b := a.As4()
	return net.HardwareAddr{0x02, 0x53, b[0], b[1], b[2], b[3]}
}

// EnsureNeighbour creates or repairs a link's neighbour entry for an address. format and args describe the difference
// for the report.
func EnsureNeighbour(h *netlink.Handle, index int, a netip.Addr, hardware net.HardwareAddr, x *Report, format string, args ...any) error {
	family := netlink.FAMILY_V4
	if a.Is6() {
		family = netlink.FAMILY_V6
	}
	have, err := Dump(func() ([]netlink.Neigh, error) { return h.NeighList(index, family) })
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	known := slices.ContainsFunc(have, func(n netlink.Neigh) bool {
		return n.IP.Equal(a.AsSlice()) && n.State&unix.NUD_PERMANENT != 0 && slices.Equal(n.HardwareAddr, hardware)
	})
	if known || !x.Add(KindLink, format, args...) {
		return nil
	}
	if err := h.NeighSet(&netlink.Neigh{
		LinkIndex: index, Family: family, State: unix.NUD_PERMANENT, IP: a.AsSlice(), HardwareAddr: hardware,
	}); err != nil {
		return fmt.Errorf("set neighbour %s: %w", a, err)
	}
	return nil
}

// Single returns the network that consists of one address.
func Single(a netip.Addr) *net.IPNet { return IPNet(netip.PrefixFrom(a, a.BitLen())) }

// EnsureMTU repairs a link's MTU, which follows that of the underlay.
func EnsureMTU(h *netlink.Handle, link netlink.Link, mtu int, x *Report, what string) error {
	if link.Attrs().MTU == mtu || !x.Add(KindLink, "%s: %s has MTU %d instead of %d", what, link.Attrs().Name, link.Attrs().MTU, mtu) {
		return nil
	}
	if err := h.LinkSetMTU(link, mtu); err != nil {
		return fmt.Errorf("set MTU of %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// Veth describes a veth pair with attrs whose peer is in another namespace. Both ends have one queue: otherwise the
// kernel allocates one per CPU, removes all but one, and waits for all CPUs to synchronize.
func Veth(attrs netlink.LinkAttrs, far netns.NsHandle, name string, hardware net.HardwareAddr) *netlink.Veth {
	attrs.NumTxQueues, attrs.NumRxQueues = 1, 1
	return &netlink.Veth{LinkAttrs: attrs, PeerName: name, PeerHardwareAddr: hardware, PeerNamespace: netlink.NsFd(int(far))}
}

// Pair makes a link as attrs say, whose other end is in another namespace.
func (s *Space) Pair(attrs netlink.LinkAttrs, far *Space, name string, hardware net.HardwareAddr) (here, there netlink.Link, err error) {
	if err := s.Handle.LinkAdd(Veth(attrs, far.NS, name, hardware)); err != nil {
		return nil, nil, fmt.Errorf("make link %s: %w", attrs.Name, err)
	}
	here, err = s.Handle.LinkByName(attrs.Name)
	if err != nil {
		return nil, nil, fmt.Errorf("find link %s: %w", attrs.Name, err)
	}
	there, err = far.Handle.LinkByName(name)
	if err != nil {
		return nil, nil, fmt.Errorf("find link %s: %w", name, err)
	}
	return here, there, nil
}

// Remove deletes a link, if there is one. The kernel may be faster: it deletes a veth link some time after the namespace
// of its peer has ended.
func (s *Space) Remove(link netlink.Link) error {
	if link == nil {
		return nil
	}
	err := s.Handle.LinkDel(link)
	if errors.Is(err, unix.ENODEV) {
		return nil // already deleted with its peer
	}
	return err
}
