package dataplane

import (
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// advertiseRouter sends an IPv6 router advertisement from eth0 of a namespace.
func advertiseRouter(t *testing.T, path string) {
	t.Helper()
	err := kernel.WithinPath(path, func(netns.NsHandle) error {
		eth, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		own := &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP("fe80::bad"), Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD}
		if err := errors.Join(kernel.Sysctl("net/ipv6/conf/eth0/disable_ipv6", "0"), netlink.AddrReplace(eth, own)); err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMPV6)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		const advertisement, seconds = 134, 200
		message := [16]byte{0: advertisement, 7: seconds}
		allNodes := &unix.SockaddrInet6{Addr: [16]byte(net.IPv6linklocalallnodes), ZoneId: uint32(eth.Attrs().Index)}
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255); err != nil {
			return err
		}
		// The kernel sends nothing until it has noticed that the link is up.
		for end := time.Now().Add(5 * time.Second); ; time.Sleep(10 * time.Millisecond) {
			if err := unix.Sendto(fd, message[:], 0, allNodes); err == nil || time.Now().After(end) {
				return err
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}

// hasRouter reports whether a namespace sends IPv6 to a router.
func hasRouter(t *testing.T, path string) bool {
	t.Helper()
	h, err := kernel.HandleAt(path)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	routes, err := kernel.Dump(func() ([]netlink.Route, error) { return h.RouteList(nil, netlink.FAMILY_V6) })
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Gw != nil })
}

// acceptsAsRouter reports whether one namespace can make another accept it as its router.
func acceptsAsRouter(t *testing.T, router, other string) bool {
	t.Helper()
	for end := time.Now().Add(3 * silence); time.Now().Before(end) && !hasRouter(t, other); time.Sleep(50 * time.Millisecond) {
		advertiseRouter(t, router)
	}
	return hasRouter(t, other)
}

// A container that advertises itself as an IPv6 router gets no traffic from its node or from other containers.
func TestRouterAdvertisementsAreIgnored(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 1)
	n := l.nodes[0]
	var paths []string
	for _, id := range []string{"router", "neighbour"} {
		s, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: id, Mode: "bridge"})
		if err != nil {
			t.Fatal(err)
		}
		paths = append(paths, s.NetNS)
	}
	router, neighbour := paths[0], paths[1]
	if acceptsAsRouter(t, router, n.path) {
		t.Error("the node sends its IPv6 to a container")
	}
	if hasRouter(t, neighbour) {
		t.Error("a container sends its IPv6 to another one")
	}
	echoOn(t, "6", neighbour, 80, "itself")
	wantWho(t, neighbour, "tcp6", "[::1]:80", "itself", "::1")
	l.wantClean()

	// Earlier versions left the bridge in this state.
	conf := "net/ipv6/conf/" + n.bridge
	err := kernel.WithinPath(n.path, func(netns.NsHandle) error {
		return kernel.Sysctls([2]string{conf + "/disable_ipv6", "0"}, [2]string{conf + "/accept_ra", "1"})
	})
	if err != nil {
		t.Fatal(err)
	}
	if !acceptsAsRouter(t, router, n.path) {
		t.Fatal("a bridge with IPv6 ignores the advertisement, so this test shows nothing")
	}
	if found, err := n.Examine(t.Context()); err != nil || len(found) != 1 || !found[0].GetMended() {
		t.Errorf("the check found %v, %v", found, err)
	}
	if hasRouter(t, n.path) {
		t.Error("the node keeps the container as its router")
	}
	l.wantClean()
}

// Router advertisements are also ignored between the containers of a network, with or without IPv6.
func TestNoRoutersInNetworks(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 1)
	n := l.nodes[0]
	networks := nets()[:2]
	networks[1].Subnets = append(networks[1].Subnets, &skepv1.OverlaySubnet{Subnet: "fd00:1::/64", Gateway: "fd00:1::1"})
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: networks, Endpoints: l.ingressEndpoints()})
	for name, pair := range map[string][2]string{
		"IPv4": {l.attach(n, "router", "ingress=10.0.0.3").NetNS, l.attach(n, "neighbour", "ingress=10.0.0.4").NetNS},
		"IPv6": {l.attachDual(n, "router6", "n1", 1, 3), l.attachDual(n, "neighbour6", "n1", 1, 4)},
	} {
		if acceptsAsRouter(t, pair[0], pair[1]) {
			t.Errorf("in a network with %s, a container sends its IPv6 to another one", name)
		}
	}
	l.wantClean()
}
