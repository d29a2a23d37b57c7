package dataplane

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netns"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// enableIPv6 sends what the managers send first after `skep net enable-ipv6`: the subnet, and the nodes' addresses.
func (l *lab) enableIPv6(ingress *skepv1.OverlayNetwork) {
	l.t.Helper()
	u := &skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{proto.CloneOf(ingress)}, Endpoints: l.ingressEndpoints()}
	u.Networks[0].Subnets = append(u.Networks[0].Subnets, &skepv1.OverlaySubnet{Subnet: "fd00::/64", Gateway: "fd00::1"})
	for i, e := range u.GetEndpoints() {
		e.Addresses = append(e.Addresses, fmt.Sprintf("fd00::%x/64", 200+i))
	}
	l.applyAll(u)
	for i, n := range l.nodes {
		own := proto.CloneOf(n.want.Node())
		own.IngressAddr6, own.KeepsUdp6Source = fmt.Sprintf("fd00::%x/64", 200+i), true
		n.version++
		if err := n.Apply(l.t.Context(), &skepv1.NetworkUpdate{Version: n.version, Node: own}); err != nil {
			l.t.Fatal(err)
		}
	}
}

// ipv6Lab is a lab whose hosts have the addresses 2001:db8::1 and so on, and a client at 2001:db8::50.
func ipv6Lab(t *testing.T, nodes int) (l *lab, outside string) {
	t.Helper()
	l = newLab(t, nodes)
	outside = l.host("outside", netip.MustParseAddr("192.0.2.50"))
	l.address6(outside, "2001:db8::50/64")
	for i, n := range l.nodes {
		l.address6(n.path, fmt.Sprintf("2001:db8::%d/64", i+1))
	}
	return l, outside
}

func wantClosed(t *testing.T, from, to string) {
	t.Helper()
	for _, network := range []string{"tcp6", "udp6"} {
		if name, seen, err := whoIn(from, network, to); err == nil {
			t.Errorf("%s %s: %s answers, and sees %s", network, to, name, seen)
		}
	}
}

func TestIngressGainsIPv6(t *testing.T) { testIngressGainsIPv6(t, nets()) }

func TestEncryptedIngressGainsIPv6(t *testing.T) {
	slow.Skip(t)
	testIngressGainsIPv6(t, sealedIngress())
}

// testIngressGainsIPv6 checks that a running task begins to serve IPv6 clients, and keeps its connections.
func testIngressGainsIPv6(t *testing.T, networks []*skepv1.OverlayNetwork) {
	t.Helper()
	l, outside := ipv6Lab(t, 2)
	entry, n := l.nodes[0], l.nodes[1]
	if !n.preservesSource {
		t.Skip("the kernel cannot preserve client addresses")
	}
	service, task := web(8080), kept(n, "web.1", "10.0.0.3")
	service.BoundPorts = web(8081).GetPorts()
	for _, p := range service.GetBoundPorts() {
		p.Addresses = []string{"2001:db8::1"}
	}
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: networks, Services: []*skepv1.BalancedService{service}, Endpoints: append(l.ingressEndpoints(), task),
	})
	if networks[0].GetEncrypted() {
		l.sendPeers(1, networks[0])
	}
	inside := l.attach(n, "web.1", "ingress=10.0.0.3").NetNS
	echo(t, inside, 80, "four")
	echoOn(t, "6", inside, 80, "six")
	wantClosed(t, outside, "[2001:db8::1]:8081") // rather than a private address
	steady, err := dialIn(outside, "tcp4", "192.0.2.1:8080")
	if err != nil {
		t.Fatal(err)
	}
	defer steady.Close()

	l.enableIPv6(networks[0])
	task = proto.CloneOf(task)
	task.Addresses = append(task.Addresses, "fd00::3/64")
	l.applyAll(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{task}})
	check := func() {
		t.Helper()
		for _, network := range []string{"tcp6", "udp6"} {
			for _, at := range []string{"[2001:db8::1]:8080", "[2001:db8::2]:8080", "[2001:db8::1]:8081"} {
				wantWho(t, outside, network, at, "six", "2001:db8::50")
			}
			wantWho(t, entry.path, network, "[::1]:8080", "four", "10.0.0.200") // the server may have no IPv6
		}
		if _, _, err := whoOver(steady); err != nil {
			t.Errorf("the connection from before: %v", err)
		}
		l.wantClean()
	}
	check()
	if _, err := dialIn(inside, "udp6", "[2001:db8::50]:53"); err == nil {
		t.Error("the task's own IPv6 traffic has a route, so it would not fall back to IPv4")
	}

	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	l.attach(n, "web.1", "ingress=10.0.0.3") // the container's configuration still has no IPv6 address
	check()
}

func TestHostPortsServeIPv6(t *testing.T) {
	l, outside := ipv6Lab(t, 1)
	n := l.nodes[0]
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: nets(), Endpoints: l.ingressEndpoints(),
		Policies: []*skepv1.ServicePolicy{{ServiceId: "s1", Outward: &skepv1.Outward{Limited: true}}},
	})
	start := func(name, service string, ports map[uint16]string) string {
		req := runtime.SandboxRequest{ContainerID: name, Mode: "bridge", Service: service}
		for port, text := range ports {
			at, _ := netip.ParseAddr(text) // none for ""
			for _, protocol := range []string{"tcp", "udp"} {
				req.Ports = append(req.Ports, runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: port, HostIP: at})
			}
		}
		s, err := n.Attach(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		echo(t, s.NetNS, 80, "four")
		echoOn(t, "6", s.NetNS, 80, name)
		return s.NetNS
	}
	wantServed := func(name string, ports ...int) {
		t.Helper()
		for _, port := range ports {
			wantWho(t, outside, "tcp6", fmt.Sprint("[2001:db8::1]:", port), name, "2001:db8::50")
			wantWho(t, outside, "udp6", fmt.Sprint("[2001:db8::1]:", port), name, "2001:db8::50")
		}
	}
	echoOn(t, "6", n.path, 8084, "host")
	start("task", "s1", map[uint16]string{8080: "", 8081: "2001:db8::1", 8082: "0.0.0.0", 8084: ""})
	plain := start("plain", "", map[uint16]string{9080: "::", 9081: "2001:db8::1"})
	wantServed("plain", 9080, 9081)
	wantClosed(t, outside, "[2001:db8::1]:8080")
	wantClosed(t, outside, "[2001:db8::1]:8081")

	l.enableIPv6(nets()[0])
	wantServed("task", 8080, 8081)
	wantServed("host", 8084) // it was there first
	wantClosed(t, outside, "[2001:db8::1]:8082")
	l.wantClean()

	// The route for replies lets a container open no connection.
	own := n.local.Addr6(n.state.Leases["plain"].Addr)
	err := kernel.WithinPath(plain, func(netns.NsHandle) error {
		dialer := net.Dialer{Timeout: silence, LocalAddr: &net.TCPAddr{IP: own.AsSlice()}}
		c, err := dialer.DialContext(t.Context(), "tcp6", "[2001:db8::1]:8084")
		if err == nil {
			_ = c.Close()
		}
		return err
	})
	if e, ok := errors.AsType[net.Error](err); !ok || !e.Timeout() {
		t.Errorf("a connection from a container to its host: got %v, want a timeout", err)
	}

	if err := n.Detach(t.Context(), "task"); err != nil {
		t.Fatal(err)
	}
	wantClosed(t, outside, "[2001:db8::1]:8080")
	wantServed("plain", 9080)
	l.wantClean()
	if err := n.Detach(t.Context(), "plain"); err != nil {
		t.Fatal(err)
	}
	if has, err := kernel.LinkHasIPv6(n.hostNS, n.bridge); has || err != nil {
		t.Errorf("the bridge keeps IPv6 without a port: %v", err)
	}
}

func TestIPv6Labels(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	want := func(labels ...string) {
		t.Helper()
		got := slices.DeleteFunc(n.Labels(), func(label string) bool { return !strings.Contains(label, "ipv6") })
		if !slices.Equal(got, labels) {
			t.Errorf("got %q, want %q", got, labels)
		}
	}
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: l.ingressEndpoints()})
	n.Configure(Settings{OverlayMTU: 1300})
	want("skep.no-ipv6=mtu")
	n.Configure(Settings{})
	l.enableIPv6(nets()[0])
	want() // Skep's own addresses do not count
	l.address6(n.path, "2001:db8::1/64")
	want("skep.ipv6-host=true")
}
