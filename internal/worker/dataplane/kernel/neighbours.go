package kernel

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// StaticEntry is the state of a static forwarding entry, which never expires.
const StaticEntry = unix.NUD_NOARP | unix.NUD_REACHABLE

// neighbour is one entry of a forwarding table, of a bridge (with a master) or of a device,
// or of the neighbours of a link.
type neighbour struct {
	family        uint8
	index, master int
	state         uint16
	flags         uint8
	addr          netip.Addr // zero without one
	mac           [6]byte
	hasMAC        bool
}

// neighbour encodes a complete request about a neighbour entry.
func (r *Socket) neighbour(kind, flags uint16, n neighbour) {
	r.request(kind, flags)
	r.out = append(r.out, n.family, 0, 0, 0)
	r.out = binary.NativeEndian.AppendUint32(r.out, uint32(n.index))
	r.out = binary.NativeEndian.AppendUint16(r.out, n.state)
	r.out = append(r.out, n.flags, 0)
	if n.addr.IsValid() {
		r.address(unix.NDA_DST, n.addr)
	}
	if n.hasMAC {
		r.attribute(unix.NDA_LLADDR, n.mac[:])
	}
	r.end()
}

// decodeNeighbour parses a netlink message about a neighbour.
func decodeNeighbour(body []byte) (n neighbour, ok bool) {
	if len(body) < unix.SizeofNdMsg {
		return n, false
	}
	n.family, n.index = body[0], int(int32(binary.NativeEndian.Uint32(body[4:])))
	n.state, n.flags = binary.NativeEndian.Uint16(body[8:]), body[10]
	attributes(body[unix.SizeofNdMsg:], func(kind uint16, value []byte) {
		switch kind {
		case unix.NDA_DST:
			a, _ := netip.AddrFromSlice(value)
			n.addr = a.Unmap()
		case unix.NDA_LLADDR:
			n.hasMAC = len(value) == len(n.mac)
			if n.hasMAC {
				n.mac = [6]byte(value)
			}
		case unix.NDA_MASTER:
			if len(value) == 4 {
				n.master = int(int32(binary.NativeEndian.Uint32(value)))
			}
		}
	})
	return n, true
}
