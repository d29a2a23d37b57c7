package subnet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"strconv"
	"strings"
)

// smallest is the prefix length of a network with room for a gateway and one container.
const smallest = 30

// Pool is a range that networks get their subnets from.
type Pool struct {
	// Base is the range, an IPv4 one.
	Base netip.Prefix
	// Size is the prefix length of each subnet.
	Size int
}

// ParsePool parses a pool in Docker's option syntax: base=172.30.0.0/16,size=24. Error messages are phrased to
// follow the input text.
func ParsePool(text string) (p Pool, err error) {
	const form = "is not of the form base=172.30.0.0/16,size=24"
	for part := range strings.SplitSeq(text, ",") {
		key, value, _ := strings.Cut(part, "=")
		value = strings.TrimSpace(value)
		switch strings.ToLower(strings.TrimSpace(key)) {
		case "base":
			p.Base, err = netip.ParsePrefix(value)
		case "size":
			p.Size, err = strconv.Atoi(value)
		default:
			err = errors.New(form)
		}
		if err != nil {
			return Pool{}, errors.New(form)
		}
	}
	switch {
	case !p.Base.IsValid() || p.Size == 0:
		return Pool{}, errors.New(form)
	case !p.Base.Addr().Is4():
		return Pool{}, errors.New("is not possible: only IPv4 subnets come from pools, each network with IPv6 makes a subnet of its own")
	case p.Size < p.Base.Bits() || p.Size > smallest:
		return Pool{}, fmt.Errorf("is not possible: the size must lie between %d, that of the base, and %d", p.Base.Bits(), smallest)
	}
	p.Base = p.Base.Masked()
	return p, nil
}

// Gateways returns the subnets of pools in their order, each with its first address for the gateway.
func Gateways(pools []Pool) iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		for _, p := range pools {
			first := p.Base.Addr().As4()
			for i := range uint32(1) << (p.Size - p.Base.Bits()) {
				var a [4]byte
				binary.BigEndian.PutUint32(a[:], binary.BigEndian.Uint32(first[:])+i<<(32-p.Size)+1)
				if !yield(netip.PrefixFrom(netip.AddrFrom4(a), p.Size)) {
					return
				}
			}
		}
	}
}
