package alloc

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func nodeWith(id, subnets string) *api.Node {
	return &api.Node{
		Id: id, Description: &api.NodeDescription{
			Hostname: id, Engine: &api.EngineDescription{Labels: map[string]string{netspec.SubnetsLabel: subnets}},
		},
	}
}

func TestSubnetsAvoidHosts(t *testing.T) {
	for name, c := range map[string]struct{ pool, first, second, want string }{
		"LANs of two nodes":            {"10.0.0.0/8", "10.0.0.0/24,192.168.0.0/24", "10.0.1.128/25,nonsense", "10.0.2.0/24"},
		"a route to a part":            {"10.0.0.0/8", "10.0.0.0/9", "", "10.128.0.0/24"},
		"a route to the whole pool":    {"10.0.0.0/8", "10.0.0.0/8", "10.0.0.0/16", "10.1.0.0/24"},
		"a LAN that is the whole pool": {"10.0.0.0/22", "10.0.0.0/16", "", "10.0.0.0/24"},
	} {
		w := newWorld(t.Fatalf, c.pool, 24)
		w.store(nodeWith("a", c.first))
		w.store(nodeWith("b", c.second))
		n, err := w.network(&api.NetworkSpec{Annotations: &api.Annotations{Name: "back"}})
		if err != nil || n.GetIpam().GetConfigs()[0].GetSubnet() != c.want {
			t.Errorf("%s: %v, %v; want %s", name, n.GetIpam(), err, c.want)
		}
		first := FirstSubnet(&api.Cluster{DefaultAddressPool: []string{c.pool}}, c.first+","+c.second)
		if got := first.GetConfigs()[0].GetSubnet(); got != c.want {
			t.Errorf("%s: the first network gets %s, want %s", name, got, c.want)
		}
	}
}

func TestHostWarnings(t *testing.T) {
	nodes := slices.Values([]*api.Node{nodeWith("a", "192.168.0.0/24"), nodeWith("b", "10.0.1.0/24"), nodeWith("c", "10.0.1.0/24")})
	spec := &api.NetworkSpec{
		Annotations: &api.Annotations{Name: "back"},
		Ipam:        &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.0.0.0/16"}, {Subnet: "10.9.0.0/24"}, {}}},
	}
	if got := HostWarnings(spec, nodes); len(got) != 1 ||
		!strings.HasPrefix(got[0], "network back: subnet 10.0.0.0/16 overlaps 10.0.1.0/24 of node b") {
		t.Errorf("an overlay network: %q", got)
	}
	spec.DriverConfig = &api.Driver{Name: "macvlan"}
	if got := HostWarnings(spec, nodes); got != nil {
		t.Errorf("a network that is meant to be in the LAN: %q", got)
	}
}
