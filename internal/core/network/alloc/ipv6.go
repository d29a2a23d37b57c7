package alloc

import (
	"cmp"
	"crypto/sha256"
	"iter"
	"net/netip"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// longestIPv6Prefix leaves 65,535 addresses, so that IPv6 does not limit the number of nodes and tasks.
const longestIPv6Prefix = 112

// WithIPv6 returns a copy of an allocated network that also has an IPv6 subnet. An empty subnet selects a /64 of
// unique local addresses (RFC 4193). all are the stored networks. Errors are of kind Invalid.
func WithIPv6(n *api.Network, subnet string, all iter.Seq[*api.Network]) (*api.Network, error) {
	// The generated subnet is outside the swarm's pool, from which a State may be allocating at the same time.
	sum := sha256.Sum256([]byte("skep ula " + n.GetId()))
	generated := [16]byte{0xfd}
	copy(generated[1:6], sum[:])
	prefix, err := netip.ParsePrefix(cmp.Or(subnet, netip.AddrFrom16(generated).String()+"/64"))
	switch {
	case err != nil || !prefix.Addr().Is6() || prefix.Addr().Is4In6() || !prefix.Addr().IsGlobalUnicast():
		return nil, model.Invalidf("subnet %q is not an IPv6 unicast subnet in CIDR notation: write one such as fd00:1::/64", subnet)
	case prefix != prefix.Masked():
		return nil, model.Invalidf("invalid subnet %s: it should be %s", prefix, prefix.Masked())
	case prefix.Bits() > longestIPv6Prefix:
		return nil, model.Invalidf("subnet %s is too small: choose at least a /%d", prefix, longestIPv6Prefix)
	}
	config := &api.IPAMConfig{Family: api.IPAMConfig_IPV6, Subnet: prefix.String(), Gateway: prefix.Addr().Next().String()}
	wanted := &api.NetworkSpec{Ipv6Enabled: true, Ipam: &api.IPAMOptions{Configs: []*api.IPAMConfig{config}}}
	if err := Conflict(wanted, all); err != nil {
		return nil, err
	}
	n = model.Clone(n)
	n.Spec.Ipv6Enabled = true
	n.Ipam.Configs = append(n.Ipam.Configs, config)
	return n, nil
}

// AwaitsIPv6 reports whether a task got its address in the ingress network before that had IPv6, and still uses it.
func AwaitsIPv6(t *api.Task, ingress *api.Network) bool {
	wanted := t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(t.GetStatus().GetState())
	return wanted && netspec.IPv6Subnet(ingress) != "" && netspec.LacksIPv6(t.GetNetworks(), ingress.GetId())
}

// TaskIPv6 returns a copy of a task for which AwaitsIPv6 is true, with an IPv6 address in the ingress network. The error
// is a *BlockedError.
func (s *State) TaskIPv6(t *api.Task) (*api.Task, error) {
	n, err := s.mesh()
	if err != nil {
		return nil, err
	}
	g := &grant{State: s, owner: owner{model.Tasks, t.GetId()}}
	addr := g.any(n, api.IPAMConfig_IPV6)
	if addr == "" {
		return nil, n.exhausted(api.IPAMConfig_IPV6)
	}
	g.keep()
	t = model.Clone(t)
	for _, a := range t.GetNetworks() {
		if a.GetNetwork().GetId() == s.ingress {
			a.Network, a.Addresses = n.record, append(a.Addresses, addr)
		}
	}
	return t, nil
}
