package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// GatedStack is a compose file for an image and a release. Its service web waits for a migration on w1, which runs until
// OpenGate is called.
const GatedStack = `name: gated
services:
  migrate:
    image: %[1]s
    entrypoint: [sh, -c, "until [ -e /tmp/open ]; do sleep 0.1; done"]
    environment: {RELEASE: "%[2]d"}
    stop_grace_period: 100ms
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==w1]}}
  web:
    image: %[1]s
    entrypoint: [sleep, "999"]
    environment: {RELEASE: "%[2]d"}
    stop_grace_period: 100ms
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.hostname==w1]}}
`

// GatedDeployment is a `skep deploy --wait` of GatedStack in the background.
type GatedDeployment struct {
	*exec.Cmd

	log string
}

// DeployGated starts a deployment of GatedStack through a manager, and returns when it waits for the migration.
func (s *Swarm) DeployGated(t *testing.T, manager, image string, release int) *GatedDeployment {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "compose.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, GatedStack, image, release), 0o600); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	d := &GatedDeployment{log: log.Name(), Cmd: exec.CommandContext(t.Context(), SkepBinary(t),
		"-H", "unix://"+s.Node(t, manager).Socket, "deploy", "--wait", "--resolve-image=never", file)}
	d.Stdout, d.Stderr = log, log
	if err := d.Start(); err != nil {
		t.Fatal(err)
	}
	Eventually(t, time.Minute, "the deployment waits for its migration", func() error {
		if out := d.Printed(); !strings.Contains(out, "gated_migrate: 0/1 complete") {
			return Unexpected(out, nil)
		}
		return nil
	})
	return d
}

// Printed returns the output so far.
func (d *GatedDeployment) Printed() string {
	data, _ := os.ReadFile(d.log) // callers check the content
	return string(data)
}

// WantExit waits for the command, and checks its exit code and its output.
func (d *GatedDeployment) WantExit(t *testing.T, code int, texts ...string) {
	t.Helper()
	_ = d.Wait() // the exit code tells
	if got := d.ProcessState.ExitCode(); got != code {
		t.Fatalf("skep deploy exited with %d, want %d:\n%s", got, code, d.Printed())
	}
	for _, text := range texts {
		if !strings.Contains(d.Printed(), text) {
			t.Errorf("skep deploy does not print %q:\n%s", text, d.Printed())
		}
	}
}

// OpenGate lets the migration of GatedStack complete.
func (s *Swarm) OpenGate(t *testing.T) {
	t.Helper()
	Eventually(t, time.Minute, "the migration runs", func() error {
		id, err := s.TryDocker(t, 10*time.Second, "w1", "ps", "--quiet", "--filter", "name=gated_migrate")
		if err != nil || id == "" {
			return Unexpected(id, err)
		}
		_, err = s.TryDocker(t, 10*time.Second, "w1", "exec", "--detach", strings.TrimSpace(id), "touch", "/tmp/open")
		return err
	})
}
