package dataplane

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// TestHostSubnets: a node reports what it routes, and its own networks avoid that.
func TestHostSubnets(t *testing.T) {
	needs(t, "ip")
	l := newLab(t, 1)
	n := l.nodes[0]
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: []*skepv1.OverlayNetwork{{Id: "n1", Subnets: []*skepv1.OverlaySubnet{{Subnet: "172.28.3.0/24", Vni: 4097}}}},
	})
	n.Labels()
	<-n.LabelsChanged()
	shell(t, n.path,
		`for to in default 0.0.0.0/1 128.0.0.0/1 10.0.0.0/8 192.0.2.77 169.254.0.0/16 '172.29.8.0/24 table 52'
		do ip route add $to via 192.0.2.9; done
		ip addr add 10.0.1.10/24 dev eth0`)
	n.check(t.Context())
	if len(n.LabelsChanged()) == 0 {
		t.Error("managers are not told of new routes")
	}
	if got, want := n.Labels(), netspec.SubnetsLabel+"=10.0.0.0/8,10.0.1.0/24,172.29.8.0/24,192.0.2.0/24"; !slices.Contains(got, want) {
		t.Errorf("labels %q lack %s", got, want)
	}
	if _, err := n.CreateBridge(t.Context(), network.CreateRequest{Name: "own"}); err != nil {
		t.Fatal(err)
	}
	if got := n.ListBridges()[0].IPAM.Config[0].Subnet.String(); got != "172.27.0.0/16" {
		t.Errorf("a new network gets %s", got)
	}
	req := network.CreateRequest{
		Name: "lan", IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("192.0.2.0/25")}}},
	}
	if got := n.BridgeWarning(req); !strings.Contains(got, "overlaps 192.0.2.0/24 of this node") {
		t.Errorf("the warning is %q", got)
	}
}
