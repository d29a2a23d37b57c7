package e2e

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// skepOn runs a skep command against a node's own socket.
func (s *swarm) skepOn(t *testing.T, node string, args ...string) (string, error) {
	t.Helper()
	return try(t, time.Minute, skepBinary(t), append([]string{"-H", "unix://" + s.node(t, node).Socket}, args...)...)
}

// wantProblem waits until `skep status` on a node lists a problem with all the words; without words, none at all.
func (s *swarm) wantProblem(t *testing.T, node string, timeout time.Duration, words ...string) {
	t.Helper()
	eventually(t, timeout, fmt.Sprintf("status on %s names %q", node, words), func() string {
		out, err := s.skepOn(t, node, "--json", "status")
		var status struct{ Problems []string }
		if err != nil || json.Unmarshal([]byte(out), &status) != nil {
			return fmt.Sprint(out, err)
		}
		if len(words) == 0 && len(status.Problems) == 0 || len(words) > 0 && slices.ContainsFunc(status.Problems, func(p string) bool {
			return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(p, w) })
		}) {
			return ""
		}
		time.Sleep(400 * time.Millisecond)
		return fmt.Sprintf("problems: %q", status.Problems)
	})
}

// TestBrokenDataPath puts a firewall between two nodes, first for the VXLAN port and then for large packets.
func TestBrokenDataPath(t *testing.T) {
	nft, err := exec.LookPath("nft")
	if err != nil {
		t.Skip("needs the nft command")
	}
	t.Parallel()
	s := newSwarm(t, 1, 1)
	s.loadImages(t)
	s.docker(t, "m1", "network", "create", "-d", "overlay", "back")
	s.create(t, "m1", "app", []string{"--mode", "global", "--network", "back"}, "pause")
	if out, err := s.skepOn(t, "m1", "net", "check"); err != nil {
		t.Fatalf("without a firewall: %v\n%s", err, out)
	}
	firewall := func(rules string) {
		run(t, skepBinary(t), "dev", "exec", "--name", s.name, "w1", "--", nft, rules)
	}
	for match, words := range map[string][]string{
		"udp dport 4789":                    {"no packet of network back", "m1 (", "w1 (", "allow UDP port 4789"},
		"udp dport 4789 meta length > 1400": {"large packets of network back", "m1 (", "w1 (", "com.docker.network.driver.mtu=1350"},
	} {
		firewall("table inet wall { chain input { type filter hook input priority 0; " + match + " drop; }; }")
		began := time.Now()
		out, err := s.skepOn(t, "m1", "net", "check")
		if err == nil || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out+err.Error(), w) }) {
			t.Errorf("net check when %q is dropped: %v\n%s", match, err, out)
		}
		s.wantProblem(t, "m1", 30*time.Second, words...)
		t.Logf("status named %q after %s", match, time.Since(began).Round(time.Second))
		firewall("delete table inet wall")
		s.wantProblem(t, "m1", 30*time.Second)
	}

	// A node whose daemon is away answers no probes, which is no fault of the path.
	s.dev(t, "kill", "w1")
	s.wantProblem(t, "m1", 30*time.Second, "node w1", "is down")
	time.Sleep(6 * time.Second)
	s.dev(t, "start", "w1")
	s.refresh(t)
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if out, _ := s.skepOn(t, "m1", "status"); strings.Contains(out, "of network back") {
			t.Fatalf("a false alarm:\n%s", out)
		}
	}
}

// TestNodesReportFaults checks the problems that the stored state does not show.
func TestNodesReportFaults(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 1, 1)
	s.loadImages(t)
	s.create(t, "m1", "talks", []string{"--log-driver", "fluentd", "--log-opt", "fluentd-async=true", "--log-opt", "fluentd-address=127.0.0.1:5140", "-d"}, "log")
	s.wantProblem(t, "m1", time.Minute, "service talks", "log server", "127.0.0.1:5140")
	s.docker(t, "m1", "service", "rm", "talks")
	s.wantProblem(t, "m1", 30*time.Second)

	s.wantProblem(t, "w1", 30*time.Second)
	s.docker(t, "m1", "node", "rm", "--force", "w1")
	s.wantProblem(t, "w1", time.Minute, "removed from the swarm")
	if got := s.docker(t, "w1", "info", "--format", "{{.Swarm.Error}}"); !strings.Contains(got, "removed from the swarm") {
		t.Errorf("docker info on a removed worker: %q", got)
	}
}
