package harness

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// Operator is a user who is limited to one stack, and works on a host outside the swarm.
type Operator struct {
	// Name is the user's name.
	Name string

	t *testing.T
	// nsenter are the arguments with which that program runs skep as the user.
	nsenter []string
}

// NewOperator adds the operator of a stack, and waits until it has access.
func (s *Swarm) NewOperator(t *testing.T, host *ExternalHost, stack string) *Operator {
	t.Helper()
	dir := t.TempDir()
	o := &Operator{Name: stack + "-operator", t: t, nsenter: []string{
		"--net=" + host.NetNS, "env", "-u", "DOCKER_HOST", "NO_PROXY=*", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=user", SkepBinary(t),
	}}
	file := filepath.Join(dir, "user.dockercontext")
	if out, err := s.Skep(t, "m1", "user", "add", o.Name, "--role", "operator", "--stack", stack, "-o", file); err != nil {
		t.Fatalf("skep user add: %v\n%s", err, out)
	}
	Run(t, "docker", "--config", dir, "context", "import", "user", file)
	Eventually(t, 30*time.Second, "the user has access", func() error {
		_, err := o.Skep("ls")
		return err
	})
	return o
}

// Skep runs a command as the user, and returns its output.
func (o *Operator) Skep(args ...string) (string, error) {
	return Try(o.t, 2*time.Minute, "nsenter", slices.Concat(o.nsenter, args)...)
}

// Command returns a skep command of the user that has not been started.
func (o *Operator) Command(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", slices.Concat(o.nsenter, args)...)
}
