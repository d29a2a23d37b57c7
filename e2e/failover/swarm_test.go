package failover

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const debianImage = "debian:12-slim"

// importDebian gives the swarm the image on which both examples build.
func importDebian(t *testing.T, s *harness.Swarm) {
	t.Helper()
	archive, err := harness.Try(t, 15*time.Minute, "../../tools/debian-image.sh")
	if err != nil {
		t.Fatalf("build the image: %v", err)
	}
	harness.Run(t, "docker", "-H", "unix://"+s.Node(t, "m1").Socket, "import", strings.TrimSpace(archive), debianImage)
}

// A fault makes a node fail, and returns the function that repairs it.
type fault func(t *testing.T, s *harness.Swarm, node string) (repair func())

func cut(t *testing.T, s *harness.Swarm, node string) func() {
	t.Helper()
	s.Dev(t, "cut", node)
	return func() { s.Dev(t, "heal", node) }
}

// kill cuts the node off first, because a host that loses power does not close its connections.
func kill(t *testing.T, s *harness.Swarm, node string) func() {
	t.Helper()
	s.Dev(t, "cut", node)
	s.Dev(t, "kill", node, "--containers")
	return func() {
		s.Dev(t, "start", node)
		s.Dev(t, "heal", node)
	}
}

// otherManager returns a manager that is not the node.
func otherManager(s *harness.Swarm, node string) string {
	return slices.DeleteFunc(s.ByRole("manager"), func(name string) bool { return name == node })[0]
}

// wantGapWithin reports the longest time without a success from a moment until now, and checks it against a limit.
func wantGapWithin(t *testing.T, limit time.Duration, since time.Time, successes []time.Time) {
	t.Helper()
	var longest time.Duration
	for _, at := range slices.Concat(successes, []time.Time{time.Now()}) {
		if at.After(since) {
			longest, since = max(longest, at.Sub(since)), at
		}
	}
	t.Logf("measured: %s interrupted the client for %.1f s", t.Name(), longest.Seconds())
	if longest > limit {
		t.Errorf("the limit is %s", limit)
	}
}

// wantSuccesses waits until a client has succeeded ten more times.
func wantSuccesses(t *testing.T, successes func() []time.Time) {
	t.Helper()
	want := len(successes()) + 10
	harness.Eventually(t, 90*time.Second, "the client succeeds", func() error {
		if missing := want - len(successes()); missing > 0 {
			return fmt.Errorf("%d successes are missing", missing)
		}
		return nil
	})
}
