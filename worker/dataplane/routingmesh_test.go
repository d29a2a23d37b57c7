package dataplane

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/worker/dataplane/kernel"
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
