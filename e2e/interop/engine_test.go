package interop

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// dockerEngine is a Docker Engine with the methods that the tests of this package add.
type dockerEngine struct {
	*harness.DockerEngine
	s    *harness.Swarm
	node harness.Node
}

// engineVersion is the version of Docker Engine to test with.
var engineVersion = harness.EngineVersion()

// addDocker starts a Docker Engine as a node of s. It does not join the swarm.
func addDocker(t *testing.T, s *harness.Swarm, name string) *dockerEngine {
	t.Helper()
	e := s.AddDocker(t, name)
	return &dockerEngine{DockerEngine: e, s: s, node: e.Node}
}

func engineFiles(t *testing.T) []string {
	t.Helper()
	return harness.EngineFiles(t)
}

func (e *dockerEngine) netns() string                  { return e.NetNS() }
func (e *dockerEngine) kill(ctx context.Context) error { return e.Kill(ctx) }

func (e *dockerEngine) start(t *testing.T, programs []string) {
	t.Helper()
	e.Start(t, programs)
}

// joinSwarm makes node a member of the swarm that manager manages and waits until it is ready.
func joinSwarm(t *testing.T, s *harness.Swarm, node, manager, role string) {
	t.Helper()
	token := s.Docker(t, manager, "swarm", "join-token", "-q", role)
	s.Docker(t, node, "swarm", "join", "--token", token, s.Node(t, manager).Addr+":2377")
	wantNode(t, s, manager, node, "Ready", "Active")
}

// wantNode waits until a node has a status and an availability.
func wantNode(t *testing.T, s *harness.Swarm, manager, node, status, availability string) {
	t.Helper()
	want := fmt.Sprintf("%s %s %s", node, status, availability)
	harness.Eventually(t, time.Minute, "node ls has "+want, func() error {
		out, err := s.TryDocker(t, 20*time.Second, manager, "node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.Availability}}")
		if err != nil {
			return err
		}
		if !slices.Contains(strings.Split(strings.TrimSpace(out), "\n"), want) {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
}

// mustBeRefused stops the test unless a docker command fails with the given text.
func mustBeRefused(t *testing.T, s *harness.Swarm, node, text string, args ...string) {
	t.Helper()
	out, err := s.TryDocker(t, time.Minute, node, args...)
	if err == nil || !strings.Contains(out, text) {
		t.Fatalf("docker %s on %s: %v, %s; want a refusal with %q", strings.Join(args, " "), node, err, out, text)
	}
}

// fetchOn fetches a URL from a node's network namespace.
func fetchOn(t *testing.T, s *harness.Swarm, node, url string) (string, error) {
	t.Helper()
	return harness.Try(t, 10*time.Second, "nsenter", "--net=/run/netns/skep-"+s.Name+"-"+node, "curl", "-sS", "--max-time", "5", url)
}
