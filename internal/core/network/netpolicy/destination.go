package netpolicy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Destination is an egress destination: an address range and, optionally, a port range.
type Destination struct {
	netip.Prefix

	// Port is zero to match all traffic, including protocols without ports.
	Port Port
}

// String returns p in label syntax.
func (p Destination) String() string {
	switch {
	case p.Port == Port{}:
		return p.Prefix.String()
	case p.Addr().Is4():
		return p.Prefix.String() + ":" + p.Port.String()
	default:
		return "[" + p.Prefix.String() + "]:" + p.Port.String()
	}
}

// ParseDestinations parses strings returned by Place.String.
func ParseDestinations(texts []string) ([]Destination, error) {
	var out []Destination
	for _, text := range texts {
		places, err := destinationsOf(text)
		if err != nil {
			return nil, err
		}
		out = append(out, places...)
	}
	return out, nil
}

// destinationsOf parses an entry of the label skep.outward: an address, a prefix or a keyword, with an optional port.
func destinationsOf(word string) ([]Destination, error) {
	ranges, err := rangesOf(word)
	ports := []Port{{}}
	if err != nil {
		host, portList, hasPorts := strings.CutLast(word, ":")
		if !hasPorts {
			return nil, err
		}
		to := strings.Trim(host, "[]")
		more, notRange := rangesOf(to)
		switch {
		case to == allWord:
			ranges = []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}
		case notRange != nil:
			return nil, err
		case strings.Contains(to, ":") != strings.HasPrefix(word, "["):
			return nil, fmt.Errorf("%q: write an IPv6 address with a port as in [2001:db8::1]:443", word)
		default:
			ranges = more
		}
		ports, err = ParsePort(portList)
		if err != nil {
			return nil, err
		}
	}
	var out []Destination
	for _, r := range ranges {
		for _, p := range ports {
			out = append(out, Destination{r, p})
		}
	}
	return out, nil
}

func rangesOf(word string) ([]netip.Prefix, error) {
	if known := Keywords()[word]; known != nil {
		return known, nil
	}
	if addr, err := netip.ParseAddr(word); err == nil && addr.Zone() == "" {
		return []netip.Prefix{netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())}, nil
	}
	p, err := netip.ParsePrefix(word)
	if err != nil {
		return nil, fmt.Errorf("%q is not an address range such as 198.51.100.0/24, or one of the keywords none, all, not, %s, %s",
			word, PrivateWord, CloudWord)
	}
	return []netip.Prefix{p.Masked()}, nil
}

func (p Destination) has(addr netip.Addr, protocol, port uint32) bool {
	return p.Contains(addr) && (p.Port == Port{} || p.Port.Has(protocol, port))
}

// holds reports whether p contains all of q.
func (p Destination) holds(q Destination) bool {
	return p.Bits() <= q.Bits() && p.Contains(q.Addr()) &&
		(p.Port == Port{} || p.Port.Protocol == q.Port.Protocol && p.Port.From <= q.Port.From && q.Port.To <= p.Port.To)
}

// and returns the intersection of p and q, and whether it is non-empty.
func (p Destination) and(q Destination) (both Destination, some bool) {
	if !p.Overlaps(q.Prefix) {
		return Destination{}, false
	}
	both = p
	if q.Bits() > p.Bits() {
		both.Prefix = q.Prefix
	}
	switch {
	case p.Port == Port{}:
		both.Port = q.Port
	case q.Port != Port{}:
		both.Port.From, both.Port.To = max(p.Port.From, q.Port.From), min(p.Port.To, q.Port.To)
		return both, p.Port.Protocol == q.Port.Protocol && both.Port.From <= both.Port.To
	}
	return both, true
}

// distinct sorts places, wider ones first, and drops those that are contained in others.
func distinct(list []Destination) []Destination {
	var out []Destination
	for _, p := range slices.SortedFunc(slices.Values(list), func(a, b Destination) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), a.Bits()-b.Bits(), cmp.Compare(a.Port.Protocol, b.Port.Protocol),
			cmp.Compare(a.Port.From, b.Port.From), cmp.Compare(b.Port.To, a.Port.To))
	}) {
		if !slices.ContainsFunc(out, func(q Destination) bool { return q.holds(p) }) {
			out = append(out, p)
		}
	}
	return out
}
