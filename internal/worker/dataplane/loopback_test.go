package dataplane

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// aimAtLoopbackOf makes a namespace send packets for 127.0.0.1 to a neighbour, as a sender of hand-crafted packets
// could.
func aimAtLoopbackOf(t *testing.T, path, link string, neighbour netip.Addr) {
	t.Helper()
	err := kernel.WithinPath(path, func(netns.NsHandle) error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		eth, err := netlink.LinkByName(link)
		if err != nil {
			return err
		}
		own, err := netlink.AddrList(lo, netlink.FAMILY_V4)
		for _, a := range own {
			err = errors.Join(err, netlink.AddrDel(lo, &a))
		}
		return errors.Join(err, kernel.Sysctl("net/ipv4/conf/"+link+"/route_localnet", "1"), netlink.RouteAdd(&netlink.Route{
			LinkIndex: eth.Attrs().Index, Dst: kernel.Single(netip.MustParseAddr("127.0.0.1")), Gw: neighbour.AsSlice(),
			Flags: int(netlink.FLAG_ONLINK),
		}))
	})
	if err != nil {
		t.Fatal(err)
	}
}

// silence is how long to wait for a reply that must not arrive. An actual reply would be immediate.
const silence = 500 * time.Millisecond

// wantNoReply fails if there is a reply.
func wantNoReply(t *testing.T, path, to, why string) {
	t.Helper()
	var c net.Conn
	err := kernel.WithinPath(path, func(netns.NsHandle) (err error) {
		c, err = (&net.Dialer{Timeout: silence}).Dial("tcp4", to)
		return err
	})
	if err != nil {
		return
	}
	defer c.Close()
	if name, _, err := whoWithin(c, silence); err == nil {
		t.Errorf("%s: %s answered by %s", why, to, name)
	}
}

// A neighbour on the LAN, a container and the mesh send packets for 127.0.0.1 to the node, which has a server and
// published ports there. None may arrive.
func TestLoopbackStaysOnTheHost(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 1)
	n := l.nodes[0]
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "own", Mode: "bridge", Ports: []runtime.PortBinding{
		{Protocol: "tcp", ContainerPort: 80, HostPort: 8080, HostIP: netip.MustParseAddr("127.0.0.1")},
		{Protocol: "tcp", ContainerPort: 80, HostPort: 8081},
	}})
	if err != nil {
		t.Fatal(err)
	}
	echo(t, s.NetNS, 80, "container")
	echo(t, n.path, 9090, "host")
	gateway := n.state.Address.Addr()
	for _, port := range []string{":8080", ":8081"} {
		wantWho(t, n.path, "tcp4", "127.0.0.1"+port, "container", gateway.String())
	}
	neighbour := l.host("neighbour", l.at(9))
	wantWho(t, neighbour, "tcp4", n.addr.String()+":8081", "container", l.at(9).String())
	aimAtLoopbackOf(t, neighbour, "eth0", n.addr)
	for _, port := range []string{":8080", ":8081", ":9090"} {
		wantNoReply(t, neighbour, "127.0.0.1"+port, "from a neighbour on the LAN")
	}
	other, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "other", Mode: "bridge"})
	if err != nil {
		t.Fatal(err)
	}
	wantWho(t, other.NetNS, "tcp4", gateway.String()+":9090", "host", other.Endpoint.IPAddress.String())
	aimAtLoopbackOf(t, other.NetNS, "eth0", gateway)
	for _, port := range []string{":8080", ":9090"} {
		wantNoReply(t, other.NetNS, "127.0.0.1"+port, "from a container")
	}
	wantWho(t, n.path, "tcp4", "127.0.0.1:8080", "container", gateway.String())
	l.wantClean()
}

// A container connects to its own published port, or a neighbour's, at the node's address, as programs do that know
// only their public name. With bridge netfilter, which Docker enables, that needs hairpin mode.
func TestPublishedPortFromWithin(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "own", Mode: "bridge", Ports: []runtime.PortBinding{{Protocol: "tcp", ContainerPort: 80, HostPort: 8080}},
	})
	if err != nil {
		t.Fatal(err)
	}
	other, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "other", Mode: "bridge"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.CreateBridge(t.Context(), network.CreateRequest{Name: "mine"}); err != nil {
		t.Fatal(err)
	}
	apart := onBridge(t, n, "apart", "mine")
	echo(t, s.NetNS, 80, "container")
	gateway := n.state.Address.Addr().String()
	for _, path := range []string{s.NetNS, other.NetNS, apart.NetNS} {
		wantWho(t, path, "tcp4", n.addr.String()+":8080", "container", gateway)
	}
}

// If the bridge adopted the lowest MAC address of its ports, the other containers would lose egress when that one is
// removed.
func TestEgressSurvivesRemovalOfNeighbour(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	far := l.host("far", l.at(9))
	echo(t, far, 80, "far")
	attach := func(id string) string {
		t.Helper()
		s, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: id, Mode: "bridge"})
		if err != nil {
			t.Fatal(err)
		}
		return s.NetNS
	}
	stays := attach("stays")
	for round := range 2 {
		attach("lowest")
		link, err := n.host.LinkByName(n.local.PortTo(n.state.Leases["lowest"].Addr))
		if err != nil {
			t.Fatal(err)
		}
		if err := n.host.LinkSetHardwareAddr(link, net.HardwareAddr{0x02, 0, 0, 0, 0, 1}); err != nil {
			t.Fatal(err)
		}
		c, err := dialIn(stays, "tcp4", l.at(9).String()+":80")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := errors.Join(n.host.LinkDel(link), n.Detach(t.Context(), "lowest")); err != nil { // its namespace ends later
			t.Fatal(err)
		}
		if name, _, err := whoOver(c); err != nil {
			t.Errorf("round %d: a connection over the departure of another container: %q, %v", round, name, err)
		}
	}
	// An older version's bridge, which has no fixed address, gets one while containers run.
	err := kernel.WithinPath(n.path, func(netns.NsHandle) error {
		bridge, err := netlink.LinkByName(n.bridge)
		if err != nil {
			return err
		}
		return netlink.LinkSetHardwareAddr(bridge, net.HardwareAddr{0x02, 0, 0, 0, 0, 2})
	})
	if err == nil {
		err = kernel.WithinPath(stays, func(netns.NsHandle) error {
			known, err := netlink.NeighList(0, netlink.FAMILY_V4)
			for _, k := range known {
				err = errors.Join(err, netlink.NeighDel(&k))
			}
			return err
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	wantWho(t, stays, "tcp4", l.at(9).String()+":80", "far", n.addr.String())
	n.check(t.Context())
	wantWho(t, stays, "tcp4", l.at(9).String()+":80", "far", n.addr.String())
	l.wantClean()
}

// A removed container's link is deleted soon, even if the kernel keeps its namespace for an open connection.
func TestLingeringNamespace(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "gone", Mode: "bridge"})
	if err != nil {
		t.Fatal(err)
	}
	held, err := netns.GetFromPath(s.NetNS)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	again, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "last", Mode: "bridge"})
	if err != nil {
		t.Fatal(err)
	}
	heldToo, err := netns.GetFromPath(again.NetNS)
	if err != nil {
		t.Fatal(err)
	}
	defer heldToo.Close()
	port := n.local.PortTo(s.Endpoint.IPAddress)
	if err := n.Detach(t.Context(), "gone"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.host.LinkByName(port); err != nil {
		t.Fatalf("the link went with its container: %v", err)
	}
	for range 2 {
		n.check(t.Context())
	}
	if _, err := n.host.LinkByName(port); err == nil {
		t.Error("the link stays")
	}
	if err := n.Destroy(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := n.host.LinkByName(n.local.PortTo(again.Endpoint.IPAddress)); err == nil {
		t.Error("a link stays when everything is removed")
	}
}
