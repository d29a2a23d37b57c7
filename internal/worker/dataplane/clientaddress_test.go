package dataplane

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// kept is endpointOf for a task that sees its clients' addresses.
func kept(n *labNode, task, addr string) *skepv1.OverlayEndpoint {
	e := endpointOf(n, "ingress", task, "s1", addr, true)
	e.KeepsSource = true
	return e
}

// edge is a lab of three nodes, all of which publish port 8080 of a service with a task on
// the first and one, in a user namespace, on the second.
func edge(t *testing.T) (l *lab, outside string) {
	t.Helper()
	l = newLab(t, 3)
	if !l.nodes[0].preservesSource {
		t.Skip("the kernel cannot preserve client addresses")
	}
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: nets(), Services: []*skepv1.BalancedService{web(8080)},
		Endpoints: append(l.ingressEndpoints(), kept(l.nodes[0], "web.1", "10.0.0.3"), kept(l.nodes[1], "web.2", "10.0.0.4")),
	})
	echo(t, l.attach(l.nodes[0], "web.1", "ingress=10.0.0.3").NetNS, 80, "web.1")
	mapped, err := l.nodes[1].Attach(t.Context(), runtime.SandboxRequest{ // its replies take another path in the kernel
		ContainerID: "web.2", Mode: "bridge", UserNS: userns.Mapping{UID: 1 << 30, GID: 1 << 30, Size: 1 << 16},
		Overlays: []runtime.OverlayRequest{overlayOf(l.nodes[1], "ingress=10.0.0.4")},
	})
	if err != nil {
		t.Fatal(err)
	}
	echo(t, mapped.NetNS, 80, "web.2")
	return l, l.host("outside", netip.MustParseAddr("192.0.2.50"))
}

func TestClientAddressAtPublishedPorts(t *testing.T) {
	slow.Skip(t)
	l, outside := edge(t)
	for _, n := range l.nodes {
		for _, network := range []string{"tcp4", "udp4"} {
			wantBoth(t, outside, network, n.addr.String()+":8080", "192.0.2.50")
			for _, m := range l.nodes {
				seen := m.addr.String()
				if m == n { // the node's own address is used on every path, its ingress address on one
					seen = fmt.Sprintf("10.0.0.%d", 200+slices.Index(l.nodes, n))
				}
				wantBoth(t, m.path, network, n.addr.String()+":8080", seen)
			}
		}
	}
	l.wantClean()
	// A task whose node cannot preserve client addresses, and a service that opts out, see the entry node.
	deaf := kept(l.nodes[1], "web.2", "10.0.0.4")
	deaf.KeepsSource = false
	l.applyAll(&skepv1.NetworkUpdate{
		Endpoints: []*skepv1.OverlayEndpoint{deaf}, RemovedEndpoints: []*skepv1.EndpointKey{{NetworkId: "ingress", TaskId: "web.1"}},
	})
	wantWho(t, outside, "tcp4", "192.0.2.3:8080", "web.2", "10.0.0.202")
	l.applyAll(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{kept(l.nodes[1], "web.2", "10.0.0.4")}})
	wantWho(t, outside, "tcp4", "192.0.2.3:8080", "web.2", "192.0.2.50")
	shy := web(8080)
	shy.MeshSource = skepv1.MeshSource_MESH_SOURCE_MASQUERADE
	l.applyAll(&skepv1.NetworkUpdate{Services: []*skepv1.BalancedService{shy}})
	wantWho(t, outside, "tcp4", "192.0.2.3:8080", "web.2", "10.0.0.202")
	// The ingress network's setting is the default for services.
	shy.MeshSource = skepv1.MeshSource_MESH_SOURCE_UNSPECIFIED
	strict := nets()[0]
	strict.MeshSource = skepv1.MeshSource_MESH_SOURCE_MASQUERADE
	l.applyAll(&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{strict}, Services: []*skepv1.BalancedService{shy}})
	wantWho(t, outside, "udp4", "192.0.2.3:8080", "web.2", "10.0.0.202")
	l.wantClean()
}

// dialFrom connects from a fixed port, which other connections may share. It must be outside the ephemeral range, 32768
// to 60999.
func dialFrom(path, network string, port int, to string) (net.Conn, error) {
	d := net.Dialer{Timeout: 3 * time.Second, Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		if e := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) }); e != nil {
			return e
		}
		return err
	}}
	d.LocalAddr = &net.TCPAddr{Port: port}
	if network == "udp4" {
		d.LocalAddr = &net.UDPAddr{Port: port}
	}
	var c net.Conn
	err := kernel.WithinPath(path, func(netns.NsHandle) (err error) {
		c, err = d.DialContext(context.Background(), network, to)
		return err
	})
	return c, err
}

// Simultaneous connections from one client port through all nodes to the same task all work.
func TestOnePortAtSeveralEntryNodes(t *testing.T) {
	slow.Skip(t)
	l, outside := edge(t)
	l.applyAll(&skepv1.NetworkUpdate{RemovedEndpoints: []*skepv1.EndpointKey{{NetworkId: "ingress", TaskId: "web.1"}}})
	for _, network := range []string{"tcp4", "udp4"} {
		wantOnePort(t, l, outside, network)
	}
}

func wantOnePort(t *testing.T, l *lab, outside, network string) {
	t.Helper()
	for round := range 3 { // later rounds find the conntrack entries of earlier ones
		var open []net.Conn
		for _, n := range l.nodes {
			c, err := dialFrom(outside, network, 20000, n.addr.String()+":8080")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			open = append(open, c)
		}
		for range 20 {
			for i, c := range open {
				if name, seen, err := whoOver(c); err != nil || name != "web.2" || seen != "192.0.2.50" {
					t.Fatalf("%s round %d, entry node %d: %q saw %q, %v", network, round, i+1, name, seen, err)
				}
			}
		}
		for _, c := range open {
			if tcp, ok := c.(*net.TCPConn); ok {
				_ = tcp.SetLinger(0) // the port is free at once
			}
			_ = c.Close()
		}
	}
}
