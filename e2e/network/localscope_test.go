package network

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// testNodeNetworks attaches tasks to their hosts' LAN. Each node creates its part of the swarm network from a local
// configuration, and removes it with its last task.
func testNodeNetworks(t *testing.T, s *harness.Swarm, m string) {
	nodes := s.ByRole("worker")
	for i, node := range nodes {
		s.Docker(t, node, "network", "create", "--config-only", "--subnet", "198.51.100.0/24",
			"--ip-range", fmt.Sprintf("198.51.100.%d/28", 16*(i+1)),
			"--opt", "parent=eth0", "lan-here")
	}
	s.Docker(t, m, "network", "create", "--driver", "macvlan", "--scope", "swarm", "--attachable", "--config-from", "lan-here", "lan")
	if out, err := s.TryDocker(t, time.Minute, nodes[0], "run", "--rm", "--network", "lan", "--entrypoint", "busybox", testimage.V1,
		"ip", "-4", "addr"); err != nil || !strings.Contains(out, "198.51.100.") {
		t.Errorf("a standalone container: %v %s", err, out)
	}
	s.Docker(t, m, "service", "create", "--quiet", "--name", "appliance", "--mode", "global", "--constraint", "node.role==worker",
		"--network", "lan", testimage.V1, "serve", ":80")
	for i, node := range nodes {
		addr := s.Docker(t, node, "inspect", "--format", "{{.NetworkSettings.Networks.lan.IPAddress}}",
			s.Docker(t, node, "ps", "-q", "--filter", "name=appliance."))
		if !strings.HasPrefix(addr, "198.51.100.") {
			t.Fatalf("%s: address %q", node, addr)
		}
		other := nodes[(i+1)%len(nodes)]
		if out, err := s.Exec(t, other, "appliance", "/bin/testapp", "get", "http://"+addr+"/"); err != nil {
			t.Errorf("from %s to %s: %v %s", other, node, err, out)
		}
		if out := s.Docker(t, node, "network", "ls", "--filter", "name=^lan$", "--format", "{{.Driver}} {{.Scope}}"); out != "macvlan swarm" {
			t.Errorf("%s lists %q", node, out)
		}
	}
	s.Docker(t, m, "service", "rm", "appliance")
	for _, node := range nodes {
		harness.Eventually(t, 30*time.Second, node+" has no part of the network any more", func() error {
			if left := s.Docker(t, node, "network", "ls", "-q", "--filter", "name=^lan$"); left != "" {
				return fmt.Errorf("it has network %s", left)
			}
			return nil
		})
		s.Docker(t, node, "network", "rm", "lan-here")
	}
	s.RemoveNetwork(t, m, "lan", 30*time.Second)
}
