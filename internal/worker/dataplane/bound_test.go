package dataplane

import (
	"net"
	"slices"
	"testing"

	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// A routing mesh port is reachable only at the addresses that it is bound to, and follows changes.
func TestBoundMeshPorts(t *testing.T) {
	slow.Skip(t)
	needs(t, "ip")
	l := newLab(t, 2)
	n, far := l.nodes[0], l.host("far", l.at(9))
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: nets(), Endpoints: append(l.ingressEndpoints(), kept(l.nodes[1], "web.1", "10.0.0.3")),
	})
	echo(t, l.attach(l.nodes[1], "web.1", "ingress=10.0.0.3").NetNS, 80, "web.1")
	bind := func(addrs ...string) {
		s := web(8080)
		if addrs != nil {
			s.Ports, s.BoundPorts = nil, s.GetPorts()
			for _, p := range s.GetBoundPorts() {
				p.Addresses = addrs
			}
		}
		l.applyAll(&skepv1.NetworkUpdate{Services: []*skepv1.BalancedService{s}})
	}
	want := func(answering ...string) {
		t.Helper()
		for at, from := range map[string]string{"127.0.0.1": n.path, "::1": n.path, "192.0.2.1": far, "192.0.2.2": far, "192.0.2.50": far} {
			for _, protocol := range []string{"tcp", "udp"} {
				name, _, err := whoIn(from, protocol, net.JoinHostPort(at, "8080"))
				if (name == "web.1") != slices.Contains(answering, at) {
					t.Errorf("%s at %s: %q, %v; want answers at %q only", protocol, at, name, err, answering)
				}
			}
		}
		l.wantClean()
	}
	bind("192.0.2.50") // before the node has it
	shell(t, n.path, "ip addr add 192.0.2.50/24 dev eth0")
	want("192.0.2.50")
	bind()
	want("127.0.0.1", "::1", "192.0.2.1", "192.0.2.2", "192.0.2.50")
	steady, err := dialIn(far, "udp4", "192.0.2.1:8080")
	if err != nil {
		t.Fatal(err)
	}
	defer steady.Close()
	if _, _, err := whoOver(steady); err != nil {
		t.Fatal(err)
	}
	bind("::1", "192.0.2.2")
	want("::1", "192.0.2.2")
	if name, _, err := whoWithin(steady, silence); err == nil {
		t.Errorf("%s still answers a sender at an address that was taken away", name)
	}

	bind("127.0.0.1")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	want("127.0.0.1")
	// A neighbour that routes loopback addresses to the node gets no reply.
	shell(t, far, "ip link set lo down; ip addr flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet; "+
		"ip route add 127.0.0.1 via 192.0.2.1")
	wantNoReply(t, far, "127.0.0.1:8080", "from the LAN")
	// The port stays free at the node's other addresses.
	err = kernel.WithinPath(n.path, func(netns.NsHandle) error {
		listener, err := net.Listen("tcp4", "192.0.2.1:8080")
		if err != nil {
			return err
		}
		return listener.Close()
	})
	if err != nil {
		t.Error(err)
	}
}
