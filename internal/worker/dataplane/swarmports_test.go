package dataplane

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/gossip"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// listenAt8080 listens in a namespace on the port that edge publishes.
func listenAt8080(path string) (l net.Listener, err error) {
	err = kernel.WithinPath(path, func(netns.NsHandle) (err error) {
		l, err = net.ListenTCP("tcp4", &net.TCPAddr{Port: 8080})
		return err
	})
	return l, err
}

// After a restart the mesh has a published port before the daemon listens on it.
func TestYieldPort(t *testing.T) {
	l, outside := edge(t)
	n := l.nodes[2]
	var own net.Listener
	var err error
	n.YieldPort(8080, func() { own, err = listenAt8080(n.path) })
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	go func() {
		if c, err := own.Accept(); err == nil {
			_, _ = c.Write([]byte("!"))
			_ = c.Close()
		}
	}()
	c, err := dialIn(outside, "tcp4", "192.0.2.3:8080")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(c); err != nil || string(got) != "!" {
		t.Errorf("the connection did not reach the daemon: %q, %v", got, err)
	}
}

// A node that leaves its swarm applies an empty state.
func TestEmptyStateReleasesPublishedPorts(t *testing.T) {
	slow.Skip(t)
	l, _ := edge(t)
	n := l.nodes[2]
	if err := n.Apply(t.Context(), &skepv1.NetworkUpdate{Complete: true, Node: new(skepv1.LocalNode)}); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	own, err := listenAt8080(n.path)
	if err != nil {
		t.Fatalf("the port is still held: %v", err)
	}
	defer own.Close()
	if kernel.Pinned(n.meshNS()) {
		t.Error("the routing mesh still exists")
	}
}

// attachTask connects a task that publishes one port in host mode, to its port 80.
func attachTask(t *testing.T, n *labNode, id, protocol string, port uint16) (runtime.Sandbox, error) {
	t.Helper()
	return n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: id, Service: "s", Mode: "bridge", Ports: []runtime.PortBinding{{Protocol: protocol, ContainerPort: 80, HostPort: port}},
	})
}

// A node is promoted, or its daemon restarts, while a task has the manager's port.
func TestReclaimPortFromTask(t *testing.T) {
	l := newLab(t, 1)
	n, outside := l.nodes[0], l.host("outside", netip.MustParseAddr("192.0.2.50"))
	task, err := attachTask(t, n, "task", "tcp", 8080)
	if err != nil {
		t.Fatal(err)
	}
	echo(t, task.NetNS, 80, "task")
	wantWho(t, outside, "tcp4", "192.0.2.1:8080", "task", "192.0.2.50")
	if err := n.ReclaimPort(8080); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n) // the next process must not restore it
	echo(t, n.path, 8080, "daemon")
	wantWho(t, outside, "tcp4", "192.0.2.1:8080", "daemon", "192.0.2.50")
	if err := n.Detach(t.Context(), "task"); err != nil {
		t.Error(err)
	}
}

// Stored services have the ports of VXLAN and gossip before the node needs them.
func TestSwarmPortsAreReclaimed(t *testing.T) {
	l := newLab(t, 1)
	n, outside := l.nodes[0], l.host("outside", netip.MustParseAddr("192.0.2.50"))
	if _, err := attachTask(t, n, "task", "udp", model.DefaultVXLANPort); err != nil {
		t.Fatal(err)
	}
	l.applyAll(&skepv1.NetworkUpdate{ // fails if the ingress network cannot bind the VXLAN port
		Complete: true, Networks: nets(), Services: []*skepv1.BalancedService{web(gossip.Port)},
		Endpoints: append(l.ingressEndpoints(), kept(n, "web.1", "10.0.0.3")),
	})
	echo(t, l.attach(n, "web.1", "ingress=10.0.0.3").NetNS, 80, "web.1")
	if name, _, err := whoIn(outside, "tcp4", "192.0.2.1:7946"); name != "web.1" {
		t.Errorf("the gossip port is not published although no gossip runs: %q, %v", name, err)
	}
	node := proto.CloneOf(n.want.Node())
	node.Gossip = true
	if err := n.Apply(t.Context(), &skepv1.NetworkUpdate{Version: n.version + 1, Node: node}); err != nil {
		t.Fatal(err)
	}
	if _, err := attachTask(t, n, "late", "tcp", gossip.Port); model.KindOf(err) != model.Conflict {
		t.Errorf("a new task on the gossip port: %v", err)
	}
	echo(t, n.path, gossip.Port, "gossip")
	for _, network := range []string{"tcp4", "udp4"} {
		wantWho(t, outside, network, "192.0.2.1:7946", "gossip", "192.0.2.50")
	}
}
