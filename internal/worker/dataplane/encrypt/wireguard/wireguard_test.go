package wireguard

import (
	"bytes"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
)

func TestMTU(t *testing.T) {
	for vxlan, want := range map[int]int{
		1450: 1370, 8950: 8870, 1430: 1350, // over IPv4 with 1500 and 9000 bytes, over IPv6 with 1500
		1290: 1210, 1289: 1194, // the minimum MTU for IPv6, and less
	} {
		if got := bridgedMTU(vxlan); got != want {
			t.Errorf("%d bytes inside VXLAN leave %d in the ingress network, want %d", vxlan, got, want)
		}
	}
	if got := routedMTU(1450); got != 1440 {
		t.Errorf("1450 bytes inside VXLAN leave %d, want 1440", got)
	}
}

// A device's peers are the nodes that have published their keys. It accepts from each only the addresses that managers
// assigned there. Between public addresses, it sends keepalives.
func TestWant(t *testing.T) {
	s, private := netplan.NewState(), device.Key{1}
	key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }
	peer := func(network, node, addr string, public []byte) *skepv1.NetworkPeer {
		return &skepv1.NetworkPeer{Key: &skepv1.PeerKey{NetworkId: network, NodeId: node}, Addr: addr, PublicKey: public, PresharedKey: key(9)}
	}
	network := func(id string, ingress bool) *skepv1.OverlayNetwork {
		return &skepv1.OverlayNetwork{
			Id: id, Ingress: ingress, Encrypted: true, Encryption: netspec.WireGuard, EncryptionPort: 21820,
			Subnets: []*skepv1.OverlaySubnet{{Subnet: "10.0.8.0/24", Gateway: "10.0.8.1", Vni: 4104}},
		}
	}
	s.Merge(&skepv1.NetworkUpdate{
		Version: 1, Node: &skepv1.LocalNode{Id: "here", DataAddr: "192.0.2.1"},
		Networks: []*skepv1.OverlayNetwork{network("sealed", false), network("ingress", true)},
		Peers: []*skepv1.NetworkPeer{
			peer("sealed", "there", "192.0.2.2", key(2)), peer("sealed", "silent", "192.0.2.3", nil), peer("sealed", "nowhere", "", key(4)),
			peer("ingress", "there", "192.0.2.2", key(2)),
		},
		Endpoints: []*skepv1.OverlayEndpoint{{
			Key: &skepv1.EndpointKey{NetworkId: "sealed", TaskId: "task"}, NodeId: "there", NodeAddr: "192.0.2.2",
			Addresses: []string{"10.0.8.3/24"}, Routable: true,
		}},
	})
	m, at := &Method{private: private}, netip.MustParseAddrPort("192.0.2.2:21820")
	node := netip.PrefixFrom(netplan.TunnelAddr("there"), 128)
	for id, behind := range map[string][]netip.Prefix{"sealed": {netip.MustParsePrefix("10.0.8.3/32"), node}, "ingress": {node}} {
		want := device.Config{Private: private, Port: 21820, Peers: map[device.Key]device.Peer{
			device.Key(key(2)): {Preshared: device.Key(key(9)), Endpoint: at, Allowed: behind, Keepalive: internetKeepalive},
		}}
		got, where := m.want(encrypt.Plan{State: s}, s.Network(id))
		if d := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Prefix{}, netip.AddrPort{})); d != "" || where[device.Key(key(2))] != at {
			t.Errorf("%s: its peers are at %v\n%s", id, where, d)
		}
	}
}

// Changes that would remove an address or a node are deferred.
func TestAdditions(t *testing.T) {
	a, b := netip.MustParsePrefix("10.0.8.3/32"), netip.MustParsePrefix("10.0.8.4/32")
	for _, c := range []struct {
		name      string
		all, want device.Changes
		held      bool
	}{
		{name: "nothing"},
		{
			name: "a node comes", all: device.Changes{Peers: []device.Change{{Key: device.Key{1}, New: true, Add: []netip.Prefix{a}}}},
			want: device.Changes{Peers: []device.Change{{Key: device.Key{1}, New: true, Add: []netip.Prefix{a}}}},
		},
		{name: "a node goes", all: device.Changes{Remove: []device.Key{{1}}}, held: true},
		{
			name: "an address comes, another one goes",
			all:  device.Changes{Peers: []device.Change{{Key: device.Key{1}, Add: []netip.Prefix{a}, Drop: []netip.Prefix{b}}}},
			want: device.Changes{Peers: []device.Change{{Key: device.Key{1}, Add: []netip.Prefix{a}}}}, held: true,
		},
		{name: "an address goes", all: device.Changes{Peers: []device.Change{{Key: device.Key{1}, Drop: []netip.Prefix{b}}}}, held: true},
	} {
		got, held := additions(c.all)
		if d := cmp.Diff(c.want, got, cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Prefix{}, netip.AddrPort{})); d != "" ||
			held != c.held {
			t.Errorf("%s: held back %t\n%s", c.name, held, d)
		}
	}
}
