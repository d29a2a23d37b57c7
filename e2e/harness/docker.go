package harness

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// Docker runs the docker client against a node's socket and returns its trimmed output. It fails the test on any error.
func (s *Swarm) Docker(t *testing.T, node string, args ...string) string {
	t.Helper()
	out, err := s.TryDocker(t, 3*time.Minute, node, withShortMonitor(args)...)
	if err != nil {
		t.Fatalf("docker %s on %s: %v\n%s", strings.Join(args, " "), node, err, out)
	}
	return strings.TrimSpace(out)
}

// DockerAfterElection is like Docker, but retries "update out of sequence" twice. Use it only for node updates that
// follow an election caused by the test: a new leader rewrites the status of every node, possibly between the client's
// read and its write. docs/status.md lists this limitation.
func (s *Swarm) DockerAfterElection(t *testing.T, node string, args ...string) {
	t.Helper()
	for attempt := 1; ; attempt++ {
		out, err := s.TryDocker(t, 3*time.Minute, node, args...)
		if err == nil {
			return
		}
		if attempt == 3 || !strings.Contains(err.Error(), "update out of sequence") {
			t.Fatalf("docker %s on %s: %v\n%s", strings.Join(args, " "), node, err, out)
		}
		t.Logf("retrying docker %s: %v", strings.Join(args, " "), err)
	}
}

// withShortMonitor shortens the update monitor of a new service, for which the client waits before it reports
// convergence. The default is five seconds.
func withShortMonitor(args []string) []string {
	if len(args) < 2 || args[0] != "service" || args[1] != "create" {
		return args
	}
	for _, arg := range args {
		if arg == "-d" || arg == "--detach" || arg == "--update-monitor" || strings.HasSuffix(arg, "-job") {
			return args
		}
	}
	return slices.Insert(slices.Clone(args), 2, "--update-monitor", "100ms")
}

// TryDocker runs the docker client against a node's socket. The results are those of Try.
func (s *Swarm) TryDocker(t *testing.T, timeout time.Duration, node string, args ...string) (string, error) {
	t.Helper()
	return Try(t, timeout, "docker", append([]string{"-H", "unix://" + s.Node(t, node).Socket}, args...)...)
}

// Pipe runs the docker client with the given standard input.
func (s *Swarm) Pipe(t *testing.T, node, input string, args ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, []byte(input), 0o600); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(path)
	shell := []string{"-c", `file=$1; shift; exec "$@" < "$file"`, "sh", path, "docker", "-H", "unix://" + s.Node(t, node).Socket}
	return strings.TrimSpace(Run(t, "sh", append(shell, args...)...))
}

// WantRefused checks that a docker command fails with an error that contains text.
func (s *Swarm) WantRefused(t *testing.T, node, text string, args ...string) {
	t.Helper()
	out, err := s.TryDocker(t, 30*time.Second, node, args...)
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("docker %s on %s: %q, %v; want %q", strings.Join(args, " "), node, out, err, text)
	}
}

// RemoveNetwork removes a network as soon as its tasks have left it.
func (s *Swarm) RemoveNetwork(t *testing.T, manager, network string, within time.Duration) {
	t.Helper()
	Eventually(t, within, "network "+network+" can be removed", func() error {
		_, err := s.TryDocker(t, 20*time.Second, manager, "network", "rm", network)
		return err
	})
}
