package network

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestBrokenDataPath puts a firewall between two nodes, first for the VXLAN port and then for large packets.
func TestBrokenDataPath(t *testing.T) {
	nft, err := exec.LookPath("nft")
	if err != nil {
		t.Skip("needs the nft command")
	}
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "back")
	s.CreateService(t, "m1", "app", []string{"--mode", "global", "--network", "back"}, "pause")
	if out, err := s.Skep(t, "m1", "net", "check"); err != nil {
		t.Fatalf("without a firewall: %v\n%s", err, out)
	}
	firewall := func(rules string) {
		harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "w1", "--", nft, rules)
	}
	for match, words := range map[string][]string{
		"udp dport 4789":                    {"no packet of network back", "m1 (", "w1 (", "allow UDP port 4789"},
		"udp dport 4789 meta length > 1400": {"large packets of network back", "m1 (", "w1 (", "com.docker.network.driver.mtu=1350"},
	} {
		firewall("table inet wall { chain input { type filter hook input priority 0; " + match + " drop; }; }")
		began := time.Now()
		out, err := s.Skep(t, "m1", "net", "check")
		if err == nil || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out+err.Error(), w) }) {
			t.Errorf("net check when %q is dropped: %v\n%s", match, err, out)
		}
		s.WantProblem(t, "m1", 30*time.Second, words...)
		t.Logf("status reported %q after %s", match, time.Since(began).Round(time.Second))
		firewall("delete table inet wall")
		s.WantProblem(t, "m1", time.Minute) // a node that has noticed the firewall looks again only after 30 s
	}

	// A node whose daemon is down does not answer probes, which is not a fault of the path.
	s.Dev(t, "kill", "w1")
	s.WantProblem(t, "m1", 30*time.Second, "node w1", "is down")
	time.Sleep(6 * time.Second)
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if out, _ := s.Skep(t, "m1", "status"); strings.Contains(out, "of network back") {
			t.Fatalf("a false alarm:\n%s", out)
		}
	}
}

// TestNodesReportFaults checks the problems that the stored state does not show.
func TestNodesReportFaults(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.CreateService(t, "m1", "talks",
		[]string{"--log-driver", "fluentd", "--log-opt", "fluentd-async=true", "--log-opt", "fluentd-address=127.0.0.1:5140", "-d"}, "log")
	s.WantProblem(t, "m1", time.Minute, "service talks", "log server", "127.0.0.1:5140")
	s.Docker(t, "m1", "service", "rm", "talks")
	s.WantProblem(t, "m1", 30*time.Second)

	s.WantProblem(t, "w1", 30*time.Second)
	s.Docker(t, "m1", "node", "rm", "--force", "w1")
	s.WantProblem(t, "w1", time.Minute, "removed from the swarm")
	if got := s.Docker(t, "w1", "info", "--format", "{{.Swarm.Error}}"); !strings.Contains(got, "removed from the swarm") {
		t.Errorf("docker info on a removed worker: %q", got)
	}
}
