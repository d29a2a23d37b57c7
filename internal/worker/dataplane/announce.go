package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// announcements is how often an address is announced: a link that has just come up may lose the first.
const announcements = 2

// announced records how often this node's address has been announced.
type announced struct {
	addr  netip.Addr
	times int
}

// announceAddress sends a gratuitous ARP for this node's address. Without it, a host that takes over the address of
// another is unreachable for up to half a minute from neighbours with a stale ARP entry. IPv6 addresses are not
// announced. Callers hold mu.
func (d *Dataplane) announceAddress() error {
	addr, err := netip.ParseAddr(d.want.Node().GetDataAddr())
	if err != nil || !addr.Is4() {
		return nil //nolint:nilerr // there is none yet
	}
	if addr != d.told.addr {
		d.told = announced{addr: addr}
	}
	if d.told.times == announcements {
		return nil
	}
	links, err := kernel.Dump(d.host.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	for _, link := range links {
		own, err := d.addressesOf(d.host, link.Attrs().Name)
		if err != nil {
			return err
		}
		hardware := link.Attrs().HardwareAddr
		if len(hardware) != 6 || !slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr() == addr }) {
			continue
		}
		if err := kernel.Within(d.hostNS, func() error { return sendARP(link.Attrs().Index, [6]byte(hardware), addr) }); err != nil {
			return fmt.Errorf("announce %s: %w", addr, err)
		}
	}
	d.told.times++
	return nil
}

// sendARP sends an ARP announcement (RFC 5227): a request for the sender's own address.
func sendARP(index int, hardware [6]byte, addr netip.Addr) error {
	proto := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0) // it receives nothing
	if err != nil {
		return err
	}
	packet := []byte{0, 1, 8, 0, 6, 4, 0, 1} // Ethernet, IPv4, their lengths, request
	packet = append(append(packet, hardware[:]...), addr.AsSlice()...)
	packet = append(append(packet, make([]byte, 6)...), addr.AsSlice()...)
	to := &unix.SockaddrLinklayer{Protocol: proto, Ifindex: index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	return errors.Join(unix.Sendto(fd, packet, 0, to), unix.Close(fd))
}
