package dataplane

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/platform/subnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// onBridge connects a container to a node-local network and returns its sandbox.
func onBridge(t *testing.T, n *labNode, id, name string, wanted ...netip.Addr) runtime.Sandbox {
	t.Helper()
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: id, Name: id, Hostname: "h-" + id, Mode: "bridge",
		Overlays: []runtime.OverlayRequest{{Name: name, Aliases: []string{"a-" + id}, Wanted: wanted}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Docker Engines take no part in node-local networks.
func TestNetworksOfOneNodeAreNotGossiped(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	if _, err := n.CreateBridge(t.Context(), network.CreateRequest{Name: "mine"}); err != nil {
		t.Fatal(err)
	}
	onBridge(t, n, "one", "mine")
	n.version++
	if err := n.Apply(t.Context(), &skepv1.NetworkUpdate{
		Complete: true, Version: n.version, Node: &skepv1.LocalNode{Id: n.id, DataAddr: n.addr.String(), Gossip: true},
	}); err != nil {
		t.Fatal(err)
	}
	var p netplan.Publisher
	if rows, _ := n.rows(&p); rows.NodeID != n.id || len(rows.Networks) > 0 {
		t.Errorf("published %v", rows)
	}
}

// Containers connect to a user-defined bridge without a swarm. The network survives updates from managers and a
// restart.
func TestNetworksOfOneNode(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	create := func(req network.CreateRequest) string {
		t.Helper()
		id, err := n.CreateBridge(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	id := create(network.CreateRequest{Name: "mine"})
	other := create(network.CreateRequest{
		Name: "other", IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.9.0.0/24")}}},
	})
	one, two := onBridge(t, n, "one", "mine"), onBridge(t, n, "two", id)
	far := onBridge(t, n, "far", "other", netip.MustParseAddr("10.9.0.77"))
	if got := far.Overlays["other"]; got == nil || got.IPAddress != netip.MustParseAddr("10.9.0.77") || got.NetworkID != other {
		t.Fatalf("an address that was asked for: %+v", got)
	}
	addr := two.Overlays["mine"].IPAddress
	echo(t, two.NetNS, 80, "two")
	wantWho(t, one.NetNS, "tcp4", addr.String()+":80", "two", one.Overlays["mine"].IPAddress.String())
	for _, name := range []string{"two", "h-two", "a-two", "two.mine"} {
		wantNames(t, one.NetNS, name, dns.TypeA, "NOERROR", addr.String())
	}
	if _, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "two", Name: "new", Former: "two", Hostname: "h-two", Mode: "bridge", Overlays: two.Attached,
	}); err != nil {
		t.Fatal(err)
	}
	wantNames(t, one.NetNS, "new", dns.TypeA, "NOERROR", addr.String())
	wantNames(t, one.NetNS, "a-two", dns.TypeA, "NOERROR", addr.String())
	wantNames(t, far.NetNS, "two", dns.TypeA, "SERVFAIL") // forwarded to the host's resolvers, which are unreachable here
	l.wantClean()

	// The node joins a swarm, whose updates do not affect node-local networks.
	told := &skepv1.NetworkUpdate{
		Complete: true, Networks: nets(), Endpoints: append(l.ingressEndpoints(), endpointOf(n, "n1", "task", "", "10.0.1.3", true)),
	}
	l.applyAll(told)
	want := netplan.NewState()
	want.Merge(told)
	want.Merge(&skepv1.NetworkUpdate{Node: n.want.Node()})
	if !bytes.Equal(n.Digest(), netplan.Digest(want.Snapshot())) {
		t.Error("the node's own networks are part of what the managers compare")
	}
	wantNames(t, one.NetNS, "two", dns.TypeA, "NOERROR", addr.String())
	l.attach(n, "task", "n1=10.0.1.3")
	wantWho(t, one.NetNS, "tcp4", addr.String()+":80", "two", one.Overlays["mine"].IPAddress.String())
	l.wantClean()

	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	wantNames(t, one.NetNS, "two", dns.TypeA, "NOERROR", addr.String())
	wantWho(t, one.NetNS, "tcp4", addr.String()+":80", "two", one.Overlays["mine"].IPAddress.String())
	l.wantClean()

	if err := n.RemoveBridge(t.Context(), id); model.KindOf(err) != model.Denied || !strings.Contains(err.Error(), "has active endpoints") {
		t.Errorf("a network in use: %v", err)
	}
	for _, c := range []string{"one", "two"} {
		if err := n.Detach(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.RemoveBridge(t.Context(), id); err != nil {
		t.Error(err)
	}
	if list := n.ListBridges(); len(list) != 1 || list[0].Name != "other" ||
		list[0].IPAM.Config[0].Gateway != netip.MustParseAddr("10.9.0.1") {
		t.Errorf("left: %+v", list)
	}
	l.wantClean()
}

// A node-local network inherits the settings of a configuration-only network, which cannot be joined itself.
func TestConfigurations(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	subnet := &network.IPAM{Driver: "default", Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.9.0.0/24")}}}
	from := &network.ConfigReference{Network: "settings"}
	config, err := n.CreateBridge(t.Context(),
		network.CreateRequest{Name: "settings", ConfigOnly: true, IPAM: subnet, Labels: map[string]string{"a": "b"}})
	if err != nil {
		t.Fatal(err)
	}
	id, err := n.CreateBridge(t.Context(), network.CreateRequest{Name: "web", ConfigFrom: from, IPAM: &network.IPAM{Driver: "default"}})
	if err != nil {
		t.Fatal(err)
	}
	list := n.ListBridges()
	if len(list) != 2 || !list[0].ConfigOnly || list[0].Driver != "null" || list[1].ConfigFrom.Network != "settings" ||
		list[1].Labels["a"] != "b" ||
		list[1].IPAM.Config[0].Subnet != subnet.Config[0].Subnet {
		t.Errorf("%+v", list)
	}
	for want, req := range map[string]network.CreateRequest{
		`configuration network "none" does not exist`:     {Name: "x", ConfigFrom: &network.ConfigReference{Network: "none"}},
		"cannot depend on another":                        {Name: "x", ConfigOnly: true, ConfigFrom: from},
		"can only contain network specific fields":        {Name: "x", ConfigOnly: true, Internal: true},
		"user-specified configurations are not supported": {Name: "x", ConfigFrom: from, IPAM: subnet},
		"network driver options are not supported":        {Name: "x", ConfigFrom: from, Options: map[string]string{"a": "b"}},
		"network with name settings already exists":       {Name: "settings"},
	} {
		if _, err := n.CreateBridge(t.Context(), req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v; want %q", req, err, want)
		}
	}
	if _, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "one", Mode: "bridge", Overlays: []runtime.OverlayRequest{{Name: "settings"}},
	}); model.KindOf(err) != model.Denied {
		t.Errorf("a container joined a configuration: %v", err)
	}
	if err := n.RemoveBridge(t.Context(), config); err == nil || err.Error() != `configuration network "settings" is in use` {
		t.Errorf("%v", err)
	}
	for _, id := range []string{id, config} {
		if err := n.RemoveBridge(t.Context(), id); err != nil {
			t.Error(err)
		}
	}
}

func TestBridgesAreRefused(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	off := false
	subnet := func(text string) *network.IPAM {
		return &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix(text)}}}
	}
	if _, err := n.CreateBridge(t.Context(), network.CreateRequest{Name: "small", IPAM: subnet("10.8.0.0/30")}); err != nil {
		t.Fatal(err)
	}
	onBridge(t, n, "one", "small")
	for want, req := range map[string]network.CreateRequest{
		"already exists": {Name: "small"},
		"Pool overlaps":  {Name: "x", IPAM: subnet("10.8.0.0/16")},
		"doesn't contain this address": {
			Name: "x", IPAM: &network.IPAM{
				Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.7.0.0/24"), Gateway: netip.MustParseAddr("10.6.0.1")}},
			},
		},
		"doesn't contain ip-range": {
			Name: "x", IPAM: &network.IPAM{
				Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.7.0.0/24"), IPRange: netip.MustParsePrefix("10.6.0.0/28")}},
			},
		},
		"several subnets are not": {
			Name: "x", IPAM: &network.IPAM{
				Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.7.0.0/24")}, {Subnet: netip.MustParsePrefix("10.6.0.0/24")}},
			},
		},
		"disabling IPv4 is not": {Name: "x", EnableIPv4: &off},
		"com.docker.network.bridge.enable_ip_masquerade=false is not implemented": {
			Name: "x", Options: map[string]string{"com.docker.network.bridge.enable_ip_masquerade": "false"},
		},
		"invalid network name": {Name: "a/b"},
	} {
		if _, err := n.CreateBridge(t.Context(), req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v; want %q", req, err, want)
		}
	}
	for want, o := range map[string]runtime.OverlayRequest{
		"no address is free":            {Name: "small"},
		"no configured subnet contains": {Name: "small", Wanted: []netip.Addr{netip.MustParseAddr("10.1.1.1")}},
		"Address already in use":        {Name: "small", Wanted: []netip.Addr{netip.MustParseAddr("10.8.0.1")}},
	} {
		if _, err := n.Attach(t.Context(), runtime.SandboxRequest{
			ContainerID: "two", Mode: "bridge", Overlays: []runtime.OverlayRequest{o},
		}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v; want %q", o, err, want)
		}
	}
	l.wantClean()
}

// Containers get IPv4 addresses from the range, except reserved ones, as well as IPv6 addresses and their requested
// endpoint settings. Networks get subnets from the pools until those are exhausted.
func TestPoolsOfBridges(t *testing.T) {
	n := newLab(t, 1).nodes[0]
	pool, err := subnet.ParsePool("base=10.201.0.0/23,size=24")
	if err != nil {
		t.Fatal(err)
	}
	n.Configure(Settings{Pools: []subnet.Pool{pool}})
	for _, name := range []string{"a", "b", "c"} {
		_, err = n.CreateBridge(t.Context(), network.CreateRequest{Name: name})
	}
	if model.KindOf(err) != model.Exhausted || !strings.Contains(err.Error(), "all predefined address pools have been fully subnetted") {
		t.Errorf("third network: %v", err)
	}
	var got []string
	for _, b := range n.ListBridges() {
		got = append(got, b.IPAM.Config[0].Subnet.String())
	}
	if want := []string{"10.201.0.0/24", "10.201.1.0/24"}; !slices.Equal(got, want) {
		t.Errorf("subnets are %v, want %v", got, want)
	}
}

func TestAddressesOfBridges(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	on := true
	if _, err := n.CreateBridge(t.Context(), network.CreateRequest{
		Name: "mine", EnableIPv6: &on, Options: map[string]string{"com.docker.network.bridge.name": "br0"},
		IPAM: &network.IPAM{Config: []network.IPAMConfig{
			{
				Subnet: netip.MustParsePrefix("10.7.0.0/24"), IPRange: netip.MustParsePrefix("10.7.0.8/30"),
				AuxAddress: map[string]netip.Addr{"router": netip.MustParseAddr("10.7.0.9")},
			},
			{Subnet: netip.MustParsePrefix("fd12::/64")},
		}},
	}); err != nil {
		t.Fatal(err)
	}
	one, two := onBridge(t, n, "one", "mine"), onBridge(t, n, "two", "mine", netip.MustParseAddr("10.7.0.77"), netip.MustParseAddr("fd12::99"))
	for name, s := range map[string]runtime.Sandbox{"10.7.0.8 fd12::8": one, "10.7.0.77 fd12::99": two} {
		if ep := s.Overlays["mine"]; ep.IPAddress.String()+" "+ep.GlobalIPv6Address.String() != name {
			t.Errorf("%+v, want %s", ep, name)
		}
	}
	echo(t, two.NetNS, 80, "two")
	echoOn(t, "6", two.NetNS, 80, "two")
	wantWho(t, one.NetNS, "tcp6", "[fd12::99]:80", "two", "fd12::8")
	wantNames(t, one.NetNS, "two", dns.TypeAAAA, "NOERROR", "fd12::99")

	mac := network.HardwareAddr{2, 0x42, 9, 8, 7, 6}
	options := runtime.EndpointOptions{MAC: mac, DriverOpts: map[string]string{
		"com.docker.network.endpoint.ifname": "wan0", "com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.log_martians=1",
	}}
	chosen, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "chosen", Name: "chosen", Mode: "bridge", Local: true, LocalOptions: runtime.EndpointOptions{MAC: mac},
		Overlays: []runtime.OverlayRequest{{Name: "mine", EndpointOptions: options}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := chosen.Overlays["mine"]; got.IPAddress.String() != "10.7.0.10" || got.MacAddress.String() != mac.String() ||
		chosen.Endpoint.MacAddress.String() != mac.String() {
		t.Errorf("%+v", got)
	}
	if err := kernel.WithinPath(chosen.NetNS, func(netns.NsHandle) error {
		for _, name := range []string{"wan0", "eth0"} {
			if link, err := net.InterfaceByName(name); err != nil || link.HardwareAddr.String() != mac.String() {
				return fmt.Errorf("%s: %+v, %w", name, link, err)
			}
		}
		value, err := os.ReadFile("/proc/sys/net/ipv4/conf/wan0/log_martians")
		if string(value) != "1\n" {
			return fmt.Errorf("setting is %q: %w", value, err)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
	wantWho(t, chosen.NetNS, "tcp4", "10.7.0.77:80", "two", "10.7.0.10")
	l.wantClean()
}
