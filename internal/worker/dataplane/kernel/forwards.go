package kernel

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
)

// SyncForwards compares the forwarding entries of networks with the plan, and repairs them if x.Repair is set.
func (f *Switch) SyncForwards(networks []*skepv1.OverlayNetwork, routesOf func(*skepv1.OverlayNetwork) netplan.Routes, x *Report) error {
	if len(networks) == 0 {
		return nil
	}
	served, routes := map[uint32]Segment{}, map[uint32]netplan.Routes{}
	for _, n := range networks {
		for _, g := range netplan.Segments(n) {
			routes[g.VNI] = routesOf(n)
			if at := f.Links[g.VNI]; at.VXLAN != 0 {
				served[g.VNI] = at
			}
		}
	}
	differ, err := f.compareForwards(served, routes)
	if err != nil {
		return err
	}
	for _, vni := range slices.Sorted(maps.Keys(served)) {
		x.At(routes[vni].Network())
		err = errors.Join(err, f.tidyBridge(served[vni], x, fmt.Sprintf("VXLAN %d", vni)))
	}
	if !differ {
		return err
	}
	var want, have []netplan.Entry
	for _, n := range networks {
		for e := range routesOf(n).Entries() {
			if _, ok := served[e.VNI]; ok {
				want = append(want, e)
			}
		}
	}
	listed := RetryDump(func() error {
		have = nil
		return f.observe(served, func(e netplan.Entry) { have = append(have, e) }, func(neighbour) {})
	})
	if listed != nil {
		return errors.Join(err, listed)
	}
	put, remove := netplan.Diff(want, have)
	name := func(e netplan.Entry) string {
		if e.Addr.IsValid() {
			return e.Addr.String()
		}
		return net.HardwareAddr(e.MAC[:]).String()
	}
	put = slices.DeleteFunc(put, func(e netplan.Entry) bool {
		x.At(routes[e.VNI].Network())
		return !x.Add(KindForward, "VXLAN %d: the forwarding entry for %s is missing or wrong", e.VNI, name(e))
	})
	remove = slices.DeleteFunc(remove, func(e netplan.Entry) bool {
		x.At(routes[e.VNI].Network())
		return !x.Add(KindForward, "VXLAN %d: unexpected forwarding entry for %s", e.VNI, name(e))
	})
	return errors.Join(err, f.Put(put), f.Delete(remove))
}

// compareForwards reports whether the forwarding entries of the segments differ from the desired ones. It also records
// their bridges' entries for ports.
func (f *Switch) compareForwards(served map[uint32]Segment, routes map[uint32]netplan.Routes) (differ bool, err error) {
	wanted := 0
	for vni := range served {
		wanted += routes[vni].Count(vni)
	}
	err = RetryDump(func() error {
		if f.seen != nil {
			f.seen.reset()
		}
		found := 0
		differ = false
		err := f.observe(served, func(e netplan.Entry) {
			found++
			differ = differ || !routes[e.VNI].Wants(e)
		}, func(n neighbour) {
			if f.seen != nil {
				f.seen.learn(n)
			}
		})
		differ = differ || found != wanted
		return err
	})
	if err != nil && f.seen != nil {
		f.seen.known = nil
	}
	return differ, err
}

// Put sets entries, many in one write.
func (f *Switch) Put(entries []netplan.Entry) error { return f.program(entries, true) }

// Delete removes entries, many in one write. One that is not there is no error.
func (f *Switch) Delete(entries []netplan.Entry) error { return f.program(entries, false) }

func (f *Switch) program(entries []netplan.Entry, put bool) error {
	if len(entries) == 0 {
		return nil
	}
	r, err := f.socket()
	if err != nil {
		return err
	}
	var errs []error
	flush := func() {
		if put {
			errs = append(errs, r.flush("program forwarding"))
		} else {
			errs = append(errs, r.flush("program forwarding", unix.ENOENT))
		}
	}
	for _, e := range entries {
		at, ok := f.Links[e.VNI]
		if !ok {
			if put {
				errs = append(errs, fmt.Errorf("forward to %s: VXLAN %d is not there", e.Node, e.VNI))
			}
			continue
		}
		r.entry(e, at, put)
		if r.full() {
			flush()
		}
	}
	flush()
	return errors.Join(errs...)
}

// observe calls seen with each entry by which the segments forward to other nodes, and held with the entries of
// bridges: the MAC addresses behind their ports, and their own neighbours.
func (f *Switch) observe(links map[uint32]Segment, seen func(netplan.Entry), held func(neighbour)) error {
	r, err := f.socket()
	if err != nil {
		return err
	}
	vnis := map[int]uint32{}
	for vni, l := range links {
		vnis[l.VXLAN] = vni
	}
	for _, family := range []uint8{unix.AF_BRIDGE, unix.AF_INET, unix.AF_INET6} {
		err := r.Dump(unix.RTM_GETNEIGH, []byte{family, unix.SizeofNdMsg - 1: 0}, func(_ uint16, body []byte) {
			n, ok := decodeNeighbour(body)
			if !ok || !n.hasMAC {
				return
			}
			vni, ours := vnis[n.index]
			lasting := n.state&(unix.NUD_NOARP|unix.NUD_PERMANENT) != 0
			switch {
			case n.master != 0 || !ours:
				held(n)
			case family != unix.AF_BRIDGE && lasting:
				seen(netplan.Entry{VNI: vni, Addr: n.addr, MAC: n.mac})
			case family == unix.AF_BRIDGE && lasting:
				seen(netplan.Entry{VNI: vni, MAC: n.mac, Node: n.addr})
			case family == unix.AF_BRIDGE:
				seen(netplan.Entry{VNI: vni, MAC: n.mac}) // it would expire
			}
		})
		if err != nil {
			return fmt.Errorf("list forwarding: %w", err)
		}
	}
	return nil
}

// entry encodes a change to the forwarding of one endpoint. Only the VXLAN device has these entries: the node for a
// MAC address, and the MAC address for an IP address, which it answers for as a proxy. The bridge sends it all unknown
// destinations.
func (r *Socket) entry(e netplan.Entry, at Segment, put bool) {
	kind, flags := uint16(unix.RTM_NEWNEIGH), uint16(unix.NLM_F_CREATE|unix.NLM_F_REPLACE)
	if !put {
		kind, flags = unix.RTM_DELNEIGH, 0
	}
	n := neighbour{family: unix.AF_BRIDGE, index: at.VXLAN, state: StaticEntry, flags: unix.NTF_SELF, addr: e.Node, mac: e.MAC, hasMAC: true}
	if !put {
		n.addr = netip.Addr{} // whatever it is
	}
	if e.Addr.IsValid() {
		n = neighbour{family: unix.AF_INET, index: at.VXLAN, state: unix.NUD_PERMANENT, addr: e.Addr, mac: e.MAC, hasMAC: put}
		if e.Addr.Is6() {
			n.family = unix.AF_INET6
		}
	}
	r.neighbour(kind, flags, n)
}

// Segment are the links of one segment in the switch namespace.
type Segment struct{ Bridge, VXLAN int }
