package upgrade

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldReleases is a stack of which 1.1.0 has deployed two releases, and then restarted the second.
type oldReleases struct {
	u *upgrade
	p *harness.Project
}

func newOldReleases(t *testing.T, u *upgrade) *oldReleases {
	t.Helper()
	r := &oldReleases{u: u, p: u.NewProject(t, "back", `
services:
  web:
    image: IMAGE
    command: [serve]
    environment: [GREETING]
    deploy: {placement: {constraints: [node.hostname==m1]}, update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
`)}
	for _, release := range []string{"good", "bad"} {
		r.p.Write(t, ".env", "GREETING="+release)
		r.withOldClient(t, harness.DeployAndWait+" --name back", filepath.Join(r.p.Dir, "compose.yaml"))
	}
	r.withOldClient(t, "restart back_web")
	return r
}

func (r *oldReleases) withOldClient(t *testing.T, command string, more ...string) string {
	t.Helper()
	args := append([]string{"-H", "unix://" + r.u.Node(t, "m1").Socket}, strings.Fields(command)...)
	out, err := harness.Try(t, 3*time.Minute, r.u.old, append(args, more...)...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	return out
}

func (r *oldReleases) wantRunning(t *testing.T, release string) {
	t.Helper()
	tasks := r.u.runningTasks("back_web")
	if len(tasks) != 1 {
		t.Fatalf("these tasks run: %v", tasks)
	}
	if env := r.u.Docker(t, "m1", "inspect", "--format", "{{.Spec.ContainerSpec.Env}}", tasks[0]); !strings.Contains(env, "GREETING="+release) {
		t.Errorf("the release %q must run, but the task has %s", release, env)
	}
}

// mixed: the rollback passes over the restart. It has no record, which older managers could not show.
func (r *oldReleases) mixed(t *testing.T) {
	t.Helper()
	r.p.Must(t, "", "rollback back")
	r.wantRunning(t, "good")
	if out, _ := r.p.Skep(t, "", "deployments", "--json", "back"); strings.Contains(out, "rollback to revision") {
		t.Errorf("the rollback has a record:\n%s", out)
	}
}

func (r *oldReleases) upgraded(t *testing.T) {
	t.Helper()
	r.p.Must(t, "", harness.DeployAndWait)
	r.wantRunning(t, "bad")
	r.withOldClient(t, "restart back_web")
	r.withOldClient(t, "rollback back")
	r.wantRunning(t, "good")
	r.u.wantSkep("m1", "deployments back", "undone")
	r.withOldClient(t, "deployments back")
	r.u.Docker(t, "m1", "stack", "rm", "back")
}
