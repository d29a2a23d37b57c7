package hostaddr

import "slices"

// Choose returns the best addresses for a new swarm, and the reason. If there are several, the user must decide.
// It prefers a private network, unless the swarm spans the Internet.
func Choose(all []Address, internet bool) (best []Address, reason string) {
	where := func(keep func(Address) bool) []Address {
		return slices.DeleteFunc(slices.Clone(all), func(a Address) bool { return !keep(a) })
	}
	uplink := where(func(a Address) bool { return a.Default && !a.Virtual && a.IP.Is4() })
	uplink6 := where(func(a Address) bool { return a.Default && !a.Virtual && a.IP.Is6() })
	private := where(func(a Address) bool {
		// A second address on the uplink, such as DigitalOcean's anchor address, does not lead to other hosts.
		onUplink := len(uplink) > 0 && a.Link == uplink[0].Link
		return a.IP.Is4() && a.IP.IsPrivate() && !a.Virtual && !onUplink
	})
	v4 := where(func(a Address) bool { return a.IP.Is4() })
	preferPrivate := !internet && len(private) > 0
	switch {
	case len(all) == 1:
		return all, "it is this host's only address"
	case len(uplink) > 0 && (uplink[0].IP.IsPrivate() || !preferPrivate):
		return uplink[:1], "it has the default route"
	case preferPrivate:
		return slices.CompactFunc(private, func(a, b Address) bool { return a.Link == b.Link }), "it is on a private network"
	case len(uplink6) > 0:
		return uplink6[:1], "it has the default route"
	case len(v4) == 1:
		return v4, "it is this host's only IPv4 address"
	}
	return all, ""
}
