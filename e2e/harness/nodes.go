package harness

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// Leader returns the name of the leader as seen by the node from.
func (s *Swarm) Leader(t *testing.T, from string) (string, error) {
	t.Helper()
	out, err := s.TryDocker(t, 20*time.Second, from, "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(out) {
		if host, ok := strings.CutSuffix(strings.TrimSpace(line), " Leader"); ok {
			return host, nil
		}
	}
	return "", fmt.Errorf("no leader in %q", out)
}

// WantReady waits until the manager m lists a node as ready.
func (s *Swarm) WantReady(t *testing.T, m, node string) {
	t.Helper()
	Eventually(t, 60*time.Second, node+" is ready", func() error {
		out, err := s.TryDocker(t, 10*time.Second, m, "node", "ls", "--format", "{{.Hostname}} {{.Status}}")
		if err != nil {
			return err
		}
		if !strings.Contains(out, node+" Ready") {
			return Unexpected(out, nil)
		}
		return nil
	})
}

// NodeID returns the ID of the node with a host name.
func (s *Swarm) NodeID(t *testing.T, m, hostname string) string {
	t.Helper()
	return s.Docker(t, m, "node", "inspect", "--format", "{{.ID}}", hostname)
}

// WantManagers waits until each named manager sees n reachable managers, one of them the leader.
func (s *Swarm) WantManagers(t *testing.T, n int, names []string) {
	t.Helper()
	for _, name := range names {
		Eventually(t, 60*time.Second, fmt.Sprintf("%s sees %d managers", name, n), func() error {
			out, err := s.TryDocker(t, 20*time.Second, name, "node", "ls", "--filter", "role=manager",
				"--format", "{{.Hostname}} {{.ManagerStatus}}")
			if err != nil {
				return err
			}
			if strings.Count(out, " Leader") != 1 || strings.Count(out, " Reachable")+1 != n || strings.Count(out, "\n") != n {
				return Unexpected(out, nil)
			}
			return nil
		})
	}
}

// WantWorker waits until a node reports that it is an active worker.
func (s *Swarm) WantWorker(t *testing.T, name string) {
	t.Helper()
	Eventually(t, 60*time.Second, name+" is a worker", func() error {
		out, err := s.TryDocker(t, 10*time.Second, name, "info", "--format", "{{.Swarm.ControlAvailable}} {{.Swarm.LocalNodeState}}")
		if err != nil || strings.TrimSpace(out) != "false active" {
			return Unexpected(out, err)
		}
		return nil
	})
}

// Renumber gives nodes new addresses on their interfaces, as DHCP does.
func (s *Swarm) Renumber(t *testing.T, names ...string) {
	t.Helper()
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if !strings.Contains(strings.Join(names, " "), n.Name) {
			continue
		}
		b := netip.MustParseAddr(n.Addr).As4()
		b[3] += 20
		next := netip.AddrFrom4(b).String()
		s.Dev(t, "exec", n.Name, "--", "sh", "-ec", fmt.Sprintf("ip addr del %s/24 dev eth0; ip addr add %s/24 dev eth0", n.Addr, next))
		n.Addr = next
	}
}

// WantAddresses waits until every node is ready at its address, and every manager is reachable at the name that host
// returns.
func (s *Swarm) WantAddresses(t *testing.T, host func(Node) string) {
	t.Helper()
	const format = "{{.Status.State}} {{.Status.Addr}}{{with .ManagerStatus}} {{.Reachability}} {{.Addr}}{{end}}"
	for _, n := range s.Nodes {
		want := "ready " + n.Addr
		if n.Role == "manager" {
			want += " reachable " + host(n) + ":2377"
		}
		Eventually(t, 90*time.Second, n.Name+" is "+want, func() error {
			out, err := s.TryDocker(t, 10*time.Second, "m1", "node", "inspect", "--format", format, n.Name)
			if err != nil || strings.TrimSpace(out) != want {
				return Unexpected(out, err)
			}
			return nil
		})
	}
}
