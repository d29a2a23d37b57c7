package upgrade

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldSite is a stack that 1.1.0 has deployed, with a route and a job.
type oldSite struct {
	u *upgrade
	p *harness.Project
}

func newOldSite(t *testing.T, u *upgrade) *oldSite {
	t.Helper()
	s := &oldSite{u: u, p: u.NewProject(t, "site", `
x-s: &s {image: IMAGE}
x-p: &p {constraints: [node.hostname==m1]}
services:
  web: {<<: *s, command: [serve], environment: [GREETING], deploy: {placement: *p, labels: {skep.https: site.test=80}, update_config: {monitor: 1s}}}
  seed: {<<: *s, command: [exit, "0"], deploy: {placement: *p, mode: replicated-job}}
`)}
	s.p.Write(t, ".env", "GREETING=0")
	s.withOldClient(t, "https", "enable")
	s.deployWithOldClient(t)
	return s
}

func (s *oldSite) withOldClient(t *testing.T, args ...string) {
	t.Helper()
	if out, err := harness.Try(t, 3*time.Minute, s.u.old, append([]string{"-H", "unix://" + s.u.Node(t, "m1").Socket}, args...)...); err != nil {
		t.Fatalf("skep %s: %v\n%s", args, err, out)
	}
}

func (s *oldSite) deployWithOldClient(t *testing.T) {
	t.Helper()
	s.withOldClient(t, append(strings.Fields(harness.DeployAndWait), "--name", "site", filepath.Join(s.p.Dir, "compose.yaml"))...)
}

// release deploys another value of a variable, and checks the order of the update.
func (s *oldSite) release(t *testing.T, value string, wantStartFirst bool) {
	t.Helper()
	s.p.Write(t, ".env", "GREETING="+value)
	s.p.Must(t, "", harness.DeployAndWait)
	s.wantOrder(t, wantStartFirst)
}

func (s *oldSite) wantOrder(t *testing.T, wantStartFirst bool) {
	t.Helper()
	labels := s.u.Docker(t, "m1", "inspect", "--format", "{{.Labels}}", s.u.runningTasks("site_web")[0])
	if strings.Contains(labels, "skep.starts-beside") != wantStartFirst {
		t.Errorf("start-first must be %t, but the task has the labels %s", wantStartFirst, labels)
	}
}

// wantUnchanged checks that a deployment neither makes a task nor a revision.
func (s *oldSite) wantUnchanged(t *testing.T, deploy func()) {
	t.Helper()
	observe := func() []string {
		history, _ := s.p.Skep(t, "", "history", "--json", "site")
		return append(slices.Sorted(strings.FieldsSeq(s.u.Docker(t, "m1", "stack", "ps", "--quiet", "site"))), history)
	}
	before := observe()
	deploy()
	if after := observe(); !slices.Equal(before, after) {
		t.Errorf("the tasks and revisions were %v, and are %v", before, after)
	}
}

func (s *oldSite) mixed(t *testing.T) {
	t.Helper()
	s.u.wantSkep("m1", "nodes defaults", "has the defaults of 1.1", "may apply to site_web", "first upgrade these managers: m2, m3")
	s.u.wantSkepRefused("m1", "nodes defaults --yes", "not all managers")
	s.u.wantSkepRefused("m1", "notify dismiss", "not all managers")
	s.release(t, "1", false)
}

func (s *oldSite) upgraded(t *testing.T) {
	t.Helper()
	deploy := func() { s.p.Must(t, "", harness.DeployAndWait) }
	s.u.wantSkep("m1", "status", "`skep nodes defaults` shows and adopts them")
	s.u.wantSkep("m1", "nodes defaults", "run `skep nodes defaults --yes`")
	s.u.wantSkep("m1", "notify dismiss", "dismissed")
	s.release(t, "2", false)

	s.u.wantSkep("m1", "nodes defaults --yes", "now has the defaults of 1.2")
	if out, _ := s.p.Skep(t, "", "status"); strings.Contains(out, "skep nodes defaults") {
		t.Errorf("status still has the note:\n%s", out)
	}
	s.wantUnchanged(t, deploy)
	s.wantUnchanged(t, func() { s.deployWithOldClient(t) }) // which removes the label
	s.wantUnchanged(t, deploy)
	s.p.Must(t, "", "rollback site_web") // to a revision without the label
	s.wantOrder(t, true)
	s.release(t, "3", true)
	s.p.Write(t, ".env", "GREETING=4")
	s.p.Must(t, "", "deploy --resolve-image never --plan", "two copies overlap")

	s.u.Docker(t, "m1", "service", "update", "--label-add", "skep.deploy-defaults=1.2,stop-first", "--force", "site_web")
	s.wantOrder(t, false)

	s.p.Write(t, ".env", "GREETING=3")
	s.u.wantSkep("m1", "nodes defaults --release 1.1 --yes", "now has the defaults of 1.1")
	s.wantUnchanged(t, deploy)
	s.release(t, "5", false)
}
