package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldDatabase is a git stack of 1.1.0 whose service worker has left the files, and whose database is to get the label
// skep.backup.before-deploy.
type oldDatabase struct {
	*harness.Forge

	u *upgrade
}

// journalStack takes the labels of the database, the migration's command and further services.
const journalStack = `
x-m1: &m1 {constraints: [node.hostname==m1]}
services:
  db: {image: IMAGE, volumes: ["data:/data"], deploy: {placement: *m1, labels: {%s}}}
  migrate: {image: IMAGE, entrypoint: [sh, -c, %q], deploy: {mode: replicated-job, placement: *m1}}
%s
volumes: {data: }
`

const (
	journalSchedule = `skep.backup: "0 3 1 1 *", skep.backup.to: journal`
	journalLabel    = `skep.backup.before-deploy: "true"`
	deployJournal   = "skep deploy --name journal --resolve-image never --wait"
)

func newOldDatabase(t *testing.T, u *upgrade, host *harness.ExternalHost) *oldDatabase {
	t.Helper()
	s := &oldDatabase{harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, host), u}
	url, credentials := s.ServeHTTPS(t)
	s.Push(t, "First", "compose.yaml", fmt.Sprintf(journalStack, "", "true", "  worker: {image: IMAGE, deploy: {placement: *m1}}"))
	s.Sh(t, u.old+" git add journal --branch main "+url+credentials)
	s.Push(t, "Remove the worker", "compose.yaml", fmt.Sprintf(journalStack, "", "true", ""))
	s.Want(t, u.old+" git sync journal", "journal_worker is not in the files")
	return s
}

func (s *oldDatabase) mixed(t *testing.T) {
	t.Helper()
	s.Write(t, "compose.yaml", fmt.Sprintf(journalStack, journalLabel, "true", ""))
	s.WantFailure(t, deployJournal+" --override-git", "would ignore the label skep.backup.before-deploy", "1.2.0")
}

func (s *oldDatabase) upgraded(t *testing.T) {
	t.Helper()
	if out := s.Want(t, "skep --json status || true", "git-other-service"); strings.Contains(out, "git-service-left") {
		t.Error("a service that has left before the upgrade is a problem")
	}
	s.Sh(t, fmt.Sprintf("skep git rm journal; skep volume target add journal %s -o %s/key", t.TempDir(), t.TempDir()))
	s.Write(t, "compose.yaml", fmt.Sprintf(journalStack, journalSchedule+", "+journalLabel, "true", ""))
	s.Sh(t, deployJournal)
	s.Write(t, "compose.yaml", fmt.Sprintf(journalStack, journalSchedule+", "+journalLabel, "true 2", ""))
	s.Want(t, strings.Replace(deployJournal, "skep", s.u.old, 1), "made backup")
	s.Sh(t, "skep rm journal; skep volume target rm journal")
}
