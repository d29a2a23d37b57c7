package interop

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestInteropGossip checks gossip between a Docker Engine and Skep nodes: the engine learns the peers of the ingress
// network and programs its kernel for them.
func TestInteropGossip(t *testing.T) {
	s := harness.NewSwarm(t, 1, 1)
	e := addDocker(t, s, "d1")
	if open := gossipPort(t, s, "m1"); open {
		t.Error("the gossip port is open in a swarm without Docker Engines")
	}
	joinSwarm(t, s, "d1", "m1", "worker")
	wantPeers(t, s, "m1", "w1", "d1")
	harness.Eventually(t, 40*time.Second, "the engine's kernel has forwarding entries for Skep's nodes", func() error {
		out := e.overlay(t, networkID(t, s, "ingress"), "bridge", "fdb")
		for _, name := range []string{"m1", "w1"} {
			if !strings.Contains(out, "dst "+s.Node(t, name).Addr+" ") {
				return harness.Unexpected(out, nil)
			}
		}
		return nil
	})

	s.Dev(t, "kill", "w1")
	s.Dev(t, "start", "w1")
	wantNode(t, s, "m1", "w1", "Ready", "Active")
	wantPeers(t, s, "m1", "w1", "d1")
	// From now on, gossip is encrypted with new keys. The second rotation waits until the first has finished.
	for range 2 {
		harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, "m1").Socket, "net", "rotate-keys")
	}
	s.Docker(t, "w1", "swarm", "leave")
	wantPeers(t, s, "m1", "d1")

	s.Docker(t, "d1", "swarm", "leave")
	wantNode(t, s, "m1", "d1", "Down", "Active")
	s.Docker(t, "m1", "node", "rm", "d1")
	harness.Eventually(t, 20*time.Second, "the port is closed", func() error {
		if gossipPort(t, s, "m1") {
			return errors.New("it is open")
		}
		return nil
	})
}

// gossipPort reports whether a node listens on the port of Docker's gossip.
func gossipPort(t *testing.T, s *harness.Swarm, node string) bool {
	t.Helper()
	out := harness.Run(t, "ip", "netns", "exec", "skep-"+s.Name+"-"+node, "cat", "/proc/net/tcp", "/proc/net/tcp6", "/proc/net/udp",
		"/proc/net/udp6")
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) > 3 && strings.HasSuffix(f[1], ":1F0A") && (f[3] == "0A" || f[3] == "07") { // 7946, listening or UDP
			return true
		}
	}
	return false
}

// networkID returns the id of a network of the swarm.
func networkID(t *testing.T, s *harness.Swarm, name string) string {
	t.Helper()
	return s.Docker(t, "m1", "network", "inspect", "--format", "{{.Id}}", name)
}

// wantPeers waits until node d1 lists exactly these nodes as peers of the ingress network.
func wantPeers(t *testing.T, s *harness.Swarm, nodes ...string) {
	t.Helper()
	var want []string
	for _, name := range nodes {
		want = append(want, s.Node(t, name).Addr)
	}
	harness.Eventually(t, 30*time.Second, "the engine knows the peers "+strings.Join(nodes, ", "), func() error {
		out, err := s.TryDocker(t, 20*time.Second, "d1", "network", "inspect", "--format", "{{json .Peers}}", "ingress")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		var peers []struct{ IP string }
		if err := json.Unmarshal([]byte(out), &peers); err != nil {
			return harness.Unexpected(out, err)
		}
		var got []string
		for _, p := range peers {
			got = append(got, p.IP)
		}
		if sortLines(strings.Join(got, "\n")) != sortLines(strings.Join(want, "\n")) {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
}

// overlay runs a command in the namespace of an engine's overlay network, which is visible only in the daemon's mount
// namespace.
func (e *dockerEngine) overlay(t *testing.T, network string, command ...string) string {
	t.Helper()
	out, err := e.inside(t, "1-"+network[:10], command...)
	if err != nil {
		return err.Error() + out
	}
	return out
}
