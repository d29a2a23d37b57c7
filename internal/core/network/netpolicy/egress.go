package netpolicy

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Egress is an egress policy for destinations outside the swarm's networks. The zero value allows all.
type Egress struct {
	// Limited is true if only Allowed can be reached.
	Limited         bool
	Allowed, Denied []Destination // Denied takes precedence
}

// Unrestricted reports whether the policy allows all destinations.
func (o Egress) Unrestricted() bool { return !o.Limited && len(o.Denied) == 0 }

// Keywords returns the keywords that stand for address ranges, with their ranges.
func Keywords() map[string][]netip.Prefix {
	list := func(ranges ...string) []netip.Prefix {
		out := make([]netip.Prefix, len(ranges))
		for i, r := range ranges {
			out[i] = netip.MustParsePrefix(r)
		}
		return out
	}
	return map[string][]netip.Prefix{
		PrivateWord: list("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"),
		CloudWord: list("169.254.169.254/32", "169.254.170.2/32", "169.254.170.23/32", "100.100.100.200/32",
			"fd00:ec2::254/128", "fd00:ec2::23/128", "fd20:ce::254/128"),
	}
}

// Keywords of the label skep.outward.
const (
	noneWord = "none"
	allWord  = "all"
	notWord  = "not"
	// PrivateWord stands for the private address ranges.
	PrivateWord = "private"
	// CloudWord stands for the cloud metadata endpoints that serve credentials.
	CloudWord = "cloud-credentials"
)

// ParseEgress parses the label skep.outward.
func ParseEgress(text string) (Egress, error) {
	var o Egress
	var none, all, not bool
	for _, entry := range entries(text) {
		switch word := strings.ToLower(entry); {
		case word == notWord && !not:
			not = true
			continue
		case not && (word == notWord || word == noneWord || word == allWord):
			return Egress{}, fmt.Errorf("an address range or a port must follow the keyword not: %q is neither", entry)
		case word == noneWord:
			none = true
		case word == allWord:
			all = true
		default:
			places, err := destinationsOf(word)
			switch {
			case err != nil:
				return Egress{}, err
			case not:
				o.Denied = append(o.Denied, places...)
			default:
				o.Allowed = append(o.Allowed, places...)
			}
		}
		not = false
	}
	switch {
	case not:
		return Egress{}, errors.New("an address range or a port must follow the keyword not")
	case none && (all || len(o.Allowed)+len(o.Denied) > 0):
		return Egress{}, errors.New("none denies all destinations: use it alone, or omit it")
	case all && len(o.Allowed) > 0:
		return Egress{}, errors.New("all allows every destination: remove either it or the address ranges")
	}
	o.Limited = none || len(o.Allowed) > 0
	return o.normal(), nil
}

// normal sorts the places and drops those that are contained in others.
func (o Egress) normal() Egress {
	o.Allowed, o.Denied = distinct(o.Allowed), distinct(o.Denied)
	return o
}

// And returns the intersection of two policies.
func (o Egress) And(other Egress) Egress {
	out := Egress{Limited: o.Limited || other.Limited, Denied: slices.Concat(o.Denied, other.Denied)}
	switch {
	case !o.Limited:
		out.Allowed = other.Allowed
	case !other.Limited:
		out.Allowed = o.Allowed
	default:
		for _, a := range o.Allowed {
			for _, b := range other.Allowed {
				if both, some := a.and(b); some {
					out.Allowed = append(out.Allowed, both)
				}
			}
		}
	}
	return out.normal()
}

// Allows reports whether the policy allows traffic to a port of an address. Port 0 stands for traffic without a port,
// such as ping, which matches only entries that specify no port.
func (o Egress) Allows(addr netip.Addr, protocol, port uint32) bool {
	has := func(list []Destination) bool {
		return slices.ContainsFunc(list, func(p Destination) bool { return p.has(addr.Unmap(), protocol, port) })
	}
	return !has(o.Denied) && (!o.Limited || has(o.Allowed))
}

// AtPorts reports whether any port-specific entry applies to an address.
func (o Egress) AtPorts(addr netip.Addr) bool {
	return slices.ContainsFunc(slices.Concat(o.Allowed, o.Denied), func(p Destination) bool {
		return p.Port != Port{} && p.Contains(addr.Unmap())
	})
}
