package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// leftovers counts the resources that interrupted containers can leak on a node.
func leftovers(t *testing.T, s *harness.Swarm, node string) map[string]int {
	t.Helper()
	n := s.Node(t, node)
	cmdline, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", n.PID))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(cmdline), "\x00--exec-root\x00")
	execRoot, _, _ := strings.Cut(rest, "\x00")
	count := func(pattern ...string) int {
		found, err := filepath.Glob(filepath.Join(pattern...))
		if err != nil {
			t.Fatal(err)
		}
		return len(found)
	}
	return map[string]int{
		"links":          strings.Count(harness.Run(t, "nsenter", "--net="+harness.NetNS(n.PID), "ip", "-o", "link"), "\n"),
		"runtime states": count(execRoot, "c/r/skep/*"),
		"file systems":   count(n.Dir, "data/containerd/root/io.containerd.snapshotter.v1.overlayfs/snapshots/*"),
		"directories":    count(n.Dir, "data/containers/*"),
	}
}

// updateRapidly sets an environment variable of a service without waiting. A version conflict is expected here: the
// test overlaps updates on purpose, and managers write each update's progress to the service.
func updateRapidly(t *testing.T, s *harness.Swarm, manager, service, env string) error {
	t.Helper()
	_, err := s.TryDocker(t, 20*time.Second, manager, "service", "update", "--detach", "--env-add", env, service)
	if err != nil && strings.Contains(err.Error(), "update out of sequence") {
		return nil
	}
	return err
}

// TestRapidUpdates updates a service faster than its tasks can start, and kills a node's daemon. Tasks are interrupted
// at every step and must not leak anything.
func TestRapidUpdates(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "back")
	service := []string{
		"--replicas", "6", "--network", "back", "--publish", "21000:80", "--stop-signal", "SIGKILL", "--update-parallelism", "0",
	}
	before := map[string]map[string]int{"m1": leftovers(t, s, "m1"), "w1": leftovers(t, s, "w1")}
	s.Docker(t, "m1", append(append([]string{"service", "create", "--detach", "--name", "hasty"}, service...), testimage.V1,
		"serve", ":80")...)
	for i := range 30 {
		if err := updateRapidly(t, s, "m1", "hasty", fmt.Sprint("I=", i)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(i*37%200) * time.Millisecond)
		if i == 15 {
			s.Dev(t, "kill", "w1")
			s.Dev(t, "start", "w1")
		}
	}
	s.Docker(t, "m1", "service", "rm", "hasty")
	s.Refresh(t)
	for node, want := range before {
		harness.Eventually(t, 90*time.Second, "nothing is left on "+node, func() error {
			if diff := cmp.Diff(want, leftovers(t, s, node)); diff != "" {
				return fmt.Errorf("(-want +got):\n%s", diff)
			}
			return nil
		})
	}
}
