package upgrade

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// oldMemory is a stack that 1.1.0 has deployed, whose tasks have no OOM score of their own.
type oldMemory struct {
	u     *upgrade
	p     *harness.Project
	tasks []string
}

func newOldMemory(t *testing.T, u *upgrade) *oldMemory {
	t.Helper()
	m := &oldMemory{u: u, p: u.NewProject(t, "mem", `
x-s: &s {image: IMAGE, command: [serve], deploy: {placement: {constraints: [node.hostname==m1]}, update_config: {monitor: 1s}}}
services:
  web: {<<: *s}
  db: {<<: *s, volumes: ["data:/data"]}
volumes: {data: {}}
`)}
	args := append([]string{"-H", "unix://" + u.Node(t, "m1").Socket}, strings.Fields(harness.DeployAndWait)...)
	if out, err := harness.Try(t, 3*time.Minute, u.old, append(args, "--name", "mem", m.p.Dir+"/compose.yaml")...); err != nil {
		t.Fatalf("skep deploy: %v\n%s", err, out)
	}
	m.tasks = u.runningTasks("mem_db", "mem_web")
	return m
}

// mixed checks that status notes a kill on a node of 1.1.0.
func (m *oldMemory) mixed(t *testing.T) {
	t.Helper()
	m.u.Docker(t, "m1", "service", "create", "--detach", "--name", "leak", "--limit-memory", "32m", "--restart-condition", "none",
		"--constraint", "node.hostname==w1", "--entrypoint", "/bin/busybox", testimage.V1, "dd", "if=/dev/zero", "of=/dev/null", "bs=200M")
	harness.Eventually(t, time.Minute, "status notes the kill", func() error {
		if out, err := m.p.Skep(t, "", "status", "--json"); !strings.Contains(out, "service leak: 1 task was killed") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	m.u.Docker(t, "m1", "service", "rm", "leak")
}

// upgraded checks that only new tasks get scores, with the defaults of 1.2. It leaves the swarm with those of 1.1.
func (m *oldMemory) upgraded(t *testing.T) {
	t.Helper()
	wantScoreAfterRestart := func(service, want string) {
		t.Helper()
		m.u.Docker(t, "m1", "service", "update", "--force", "--quiet", service)
		container := m.u.containerOf("m1", service)
		if got := m.u.Docker(t, "m1", "inspect", "--format", "{{.HostConfig.OomScoreAdj}}", container); got != want {
			t.Errorf("%s has the OOM score %s, want %s", service, got, want)
		}
	}
	m.u.wantSkep("m1", "nodes defaults --yes", "oom-scores")
	m.p.Must(t, "", harness.DeployAndWait)
	if now := m.u.runningTasks("mem_db", "mem_web"); !slices.Equal(now, m.tasks) {
		t.Errorf("the tasks were %v, and are %v", m.tasks, now)
	}
	wantScoreAfterRestart("mem_web", "300")
	wantScoreAfterRestart("mem_db", "1")
	m.u.wantSkep("m1", "nodes defaults --release 1.1 --yes", "defaults of 1.1")
	m.p.Must(t, "", harness.DeployAndWait)
	wantScoreAfterRestart("mem_web", "0")
	m.p.Must(t, "", "rm --detach mem")
}
