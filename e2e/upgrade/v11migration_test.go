package upgrade

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldMigration is a job that has failed a deployment of 1.1.0, which repeats it without end.
type oldMigration struct {
	u *upgrade
	p *harness.Project
}

const migrationHasStopped = "it has stopped, because its deployment has failed"

func newOldMigration(t *testing.T, u *upgrade) *oldMigration {
	t.Helper()
	s := &oldMigration{u: u, p: u.NewProject(t, "schema", `
services:
  migrate:
    image: IMAGE
    command: [exit, "1"]
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==m1]}, restart_policy: {condition: on-failure, delay: 2s}}
`)}
	s.deploy(t, u.old)
	return s
}

// deploy runs a deployment that must fail, and returns its output.
func (s *oldMigration) deploy(t *testing.T, client string) string {
	t.Helper()
	args := append([]string{"-H", "unix://" + s.u.Node(t, "m1").Socket}, strings.Fields(harness.DeployAndWait)...)
	out, err := harness.Try(t, 3*time.Minute, client, append(args, "--name", "schema", filepath.Join(s.p.Dir, "compose.yaml"))...)
	if err == nil || !strings.Contains(out, "exit (1)") {
		t.Fatalf("the migration has not failed the deployment: %v\n%s", err, out)
	}
	return out
}

func (s *oldMigration) mixed(t *testing.T) {
	t.Helper()
	if out := s.deploy(t, harness.SkepBinary(t)); strings.Contains(out, migrationHasStopped) {
		t.Errorf("an older leader would start the job again:\n%s", out)
	}
}

func (s *oldMigration) upgraded(t *testing.T) {
	t.Helper()
	if out := s.deploy(t, harness.SkepBinary(t)); !strings.Contains(out, migrationHasStopped) {
		t.Errorf("the job has not stopped:\n%s", out)
	}
	s.u.wantSkep("m1", "explain schema_migrate", migrationHasStopped)
	if out := s.deploy(t, s.u.old); !strings.Contains(out, "runs again") {
		t.Errorf("the job has not run again:\n%s", out)
	}
	s.u.Docker(t, "m1", "stack", "rm", "schema")
}
