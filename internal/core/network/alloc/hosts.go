package alloc

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// lanBits separates the subnets of hosts from routes to whole address ranges, such as a VPN's 10.0.0.0/8.
const lanBits = 16

// hostSubnets reads the value of netspec.SubnetsLabel.
func hostSubnets(label string) []netip.Prefix {
	var out []netip.Prefix
	for text := range strings.SplitSeq(label, ",") {
		if p, err := netip.ParsePrefix(text); err == nil {
			out = append(out, p)
		}
	}
	return out
}

func subnetsLabel(n *api.Node) string {
	return n.GetDescription().GetEngine().GetLabels()[netspec.SubnetsLabel]
}

// freeSubnet finds a free subnet in the default pools. It is not reserved until the network is. It tries to avoid every
// prefix that the nodes route, then only their LANs, and finally nothing, so that no node can block new networks.
func (s *State) freeSubnet(from []*subnetPool) (netip.Prefix, bool) {
	routed, lans := newPrefixes(), newPrefixes()
	for _, n := range s.present {
		for _, p := range hostSubnets(subnetsLabel(n)) {
			if routed.add(p, 1); p.Bits() >= lanBits {
				lans.add(p, 1)
			}
		}
	}
	for _, avoid := range []*prefixes{routed, lans, newPrefixes()} {
		for _, a := range from {
			v, ok := a.take(func(v uint64) bool {
				p := nth(a.prefix, a.size, v)
				return !s.subnets.overlaps(p) && !avoid.overlaps(p)
			})
			if ok {
				a.back(v)
				return nth(a.prefix, a.size, v), true
			}
		}
	}
	return netip.Prefix{}, false
}

// FirstSubnet returns the addressing of a new swarm's first network, which is allocated before its node has reported
// anything. subnets is that node's netspec.SubnetsLabel. The result is nil if there is nothing to avoid or to choose.
func FirstSubnet(c *api.Cluster, subnets string) *api.IPAMOptions {
	if subnets == "" {
		return nil
	}
	node := &api.Node{
		Description: &api.NodeDescription{Engine: &api.EngineDescription{Labels: map[string]string{netspec.SubnetsLabel: subnets}}},
	}
	s := &State{subnets: newPrefixes(), present: map[string]*api.Node{"": node}}
	s.setCluster(c)
	p, ok := s.freeSubnet(s.auto)
	if !ok {
		return nil
	}
	return &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: p.String()}}}
}

// HostWarnings describes the subnets of an overlay network's spec that overlap what a node routes, each once.
func HostWarnings(spec *api.NetworkSpec, nodes iter.Seq[*api.Node]) []string {
	if Local(spec.GetDriverConfig().GetName()) {
		return nil
	}
	var out []string
	for _, c := range spec.GetIpam().GetConfigs() {
		p, _ := netip.ParsePrefix(c.GetSubnet()) // an invalid one overlaps nothing
		for n := range nodes {
			if text := OverlapWarning(spec.GetAnnotations().GetName(), p, "node "+n.GetDescription().GetHostname(),
				hostSubnets(subnetsLabel(n))); text != "" {
				out = append(out, text)
				break
			}
		}
	}
	return out
}

// LANs returns the subnets of a node that are no broader than a LAN.
func LANs(n *api.Node) []netip.Prefix {
	return slices.DeleteFunc(hostSubnets(subnetsLabel(n)), func(p netip.Prefix) bool { return p.Bits() < lanBits })
}

// OverlapWarning describes a network's subnet that overlaps one of a host; it is empty if none does.
func OverlapWarning(network string, subnet netip.Prefix, host string, has []netip.Prefix) string {
	at := slices.IndexFunc(has, subnet.Overlaps)
	if at < 0 {
		return ""
	}
	return fmt.Sprintf("network %s: subnet %s overlaps %s of %s, so its containers cannot reach the hosts at these addresses: "+
		"choose another subnet, or omit it",
		network, subnet, has[at], host)
}
