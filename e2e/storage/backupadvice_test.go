package storage

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// This file follows the advice that commands and status give about backups and volumes.

// advised returns the arguments of the skep commands that a text quotes.
func advised(text string) (commands []string) {
	for _, match := range regexp.MustCompile("`skep ([^`]+)`").FindAllStringSubmatch(text, -1) {
		commands = append(commands, match[1])
	}
	return commands
}

// advice runs a command that must fail with a text, and returns the n commands that it advises.
func (s *backupSwarm) advice(t *testing.T, command, want string, n int) []string {
	t.Helper()
	out, err := s.try(t, command)
	if commands := advised(out); err == nil || !strings.Contains(out, want) || len(commands) != n {
		t.Fatalf("skep %s: %v, want it to fail with %q and %d commands:\n%s", command, err, want, n, out)
	}
	return advised(out)
}

// createOn creates a service that mounts a volume at /data, and writes a text to it.
func (s *backupSwarm) createOn(t *testing.T, service, volume, text string, flags ...string) {
	t.Helper()
	s.CreateService(t, s.m, service, append(flags, "--mount", "source="+volume+",target=/data", "--update-monitor", "100ms"))
	if text != "" {
		s.ExecInTask(t, s.m, service, "sh", "-c", "echo "+text+" >/data/rows")
	}
}

func (s *backupSwarm) wantRows(t *testing.T, service, want string) {
	t.Helper()
	s.WantRunning(t, s.m, service, 1, time.Minute)
	if got := s.ExecInTask(t, s.m, service, "cat", "/data/rows"); got != want {
		t.Errorf("%s reads %q, want %q", service, got, want)
	}
}

// wantNote waits until status has the note of an ended schedule, or until it has none.
func (s *backupSwarm) wantNote(t *testing.T, want bool) {
	t.Helper()
	harness.Eventually(t, 20*time.Second, fmt.Sprint("status notes an ended schedule: ", want), func() error {
		if out, err := s.try(t, "status"); strings.Contains(out, "no longer backed up") != want {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

func TestEndOfBackupsIsReported(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 1, 0)
	p := s.NewProject(t, "shop", "")
	write := func(label, more string) {
		p.Write(t, "compose.yaml", fmt.Sprintf(`{services: {db: {image: %q, volumes: ["data:/data"], %s
  deploy: {update_config: {failure_action: rollback, monitor: 2s}, labels: {%s}}}}, volumes: {data: {}}}`, testimage.V1, more, label))
	}
	label := fmt.Sprintf("skep.backup: %q", yearly)
	const warning = "which ends its backups"
	write("", "")
	p.Must(t, "", harness.DeployAndWait)

	write(label, "entrypoint: [sh, -c, 'exit 1'],")
	if out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err == nil || !strings.Contains(out, "the backups of shop_db") {
		t.Errorf("the automatic rollback: %v\n%s", err, out)
	}
	s.wantNote(t, false)
	s.must(t, "volume backup shop_db", "succeeded")

	p.Must(t, "", "rollback shop 1 --accept --plan", warning)
	p.Must(t, "", "rollback shop_db 1 --accept", warning)
	s.wantNote(t, true)
	write(label, "")
	p.Must(t, "", harness.DeployAndWait)
	s.must(t, "volume backup shop_db", "succeeded")

	write("", "")
	p.Must(t, "", "deploy --resolve-image never --plan", warning)
	p.Must(t, "", harness.DeployAndWait, warning)
	s.must(t, "status", "skep volume dismiss shop_db")
	s.must(t, "volume dismiss shop_db", "")
	s.wantNote(t, false)
	s.must(t, "volume restore shop_db", "done")
}

func TestRestoreListsChangesSinceBackup(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 1, 0)
	p := s.NewProject(t, "shop", `
services:
  db: {image: IMAGE, volumes: ["data:/data"], secrets: [password, key], deploy: {labels: {skep.backup: "`+yearly+`"}}}
  migrate: {image: IMAGE, entrypoint: [sh, -c, "exit 0"], environment: [V], deploy: {mode: replicated-job}}
secrets: {password: {file: password}, key: {file: key}}
volumes: {data: {}}
`)
	p.Write(t, "password", "first")
	p.Write(t, "key", "constant")
	p.Must(t, "", harness.DeployAndWait)
	s.must(t, "volume backup shop_db", "succeeded")
	if out := s.must(t, "volume restore shop_db --plan", ""); strings.Contains(out, "since the backup") {
		t.Errorf("nothing has changed:\n%s", out)
	}
	p.Write(t, "password", "second")
	p.Write(t, ".env", "V=2")
	p.Must(t, "", harness.DeployAndWait)
	p.Must(t, "", "volume restore shop_db --plan",
		"secrets changed since the backup: shop_password.", "jobs run since the backup: shop_migrate.")
	p.Must(t, "", "--json volume restore shop_db", `"shop_password"`, `"shop_migrate"`, "DONE")
}

func TestRestoreOnNewSwarmIsNotSilent(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic")
	location, key := t.TempDir(), filepath.Join(t.TempDir(), "recovery.key")
	start := func(t *testing.T, keyFlag string) *backupSwarm {
		t.Helper()
		s := &backupSwarm{harness.NewSwarm(t, 1, 0), "m1", location, key}
		s.LoadImages(t)
		s.must(t, "volume target add nas "+location+" "+keyFlag+" "+key, "added")
		return s
	}
	backedUp := "--label=skep.backup=" + yearly
	dumped := "--label=skep.backup.dump=cat /data/rows"
	if !t.Run("the old swarm", func(t *testing.T) {
		s := start(t, "-o")
		s.createOn(t, "former", "renamed", "older", backedUp)
		s.must(t, "volume backup former", "succeeded")
		s.Docker(t, s.m, "service", "rm", "former")
		s.createOn(t, "current", "renamed", "newer", backedUp)
		s.must(t, "volume backup current", "succeeded")
		s.createOn(t, "db", "data", "orders", backedUp)
		s.must(t, "volume backup db", "succeeded")
		s.createOn(t, "sql", "tables", "orders", backedUp, dumped)
		s.must(t, "volume backup sql", "succeeded")
	}) {
		return
	}
	s := start(t, "--key")
	t.Run("former name", func(t *testing.T) {
		commands := s.advice(t, "--json volume restore former", "has older data", 2)
		s.must(t, commands[1]+" --plan", "warning: backup")
		s.must(t, commands[0], "done")
		s.createOn(t, "current", "renamed", "", backedUp)
		s.wantRows(t, "current", "newer")
	})
	t.Run("deployed first", func(t *testing.T) {
		s.createOn(t, "db", "data", "empty", backedUp)
		s.must(t, "volume backup db", "succeeded")
		s.must(t, s.advice(t, "volume restore data --as copy --from nas --node m1", "--from nas --node m1 --as copy", 2)[0], "done")
		commands := s.advice(t, "--json volume restore db", "may lack the data of another swarm", 2)
		s.must(t, "--json "+commands[1]+" --plan", "may lack the data of another swarm")
		s.must(t, commands[0], "done")
		s.wantRows(t, "db", "orders")
		s.refused(t, "volume restore db", "may lack the data of another swarm")

		s.ExecInTask(t, s.m, "db", "sh", "-c", "echo more >/data/rows")
		s.must(t, "volume backup db", "succeeded")
		for range 2 {
			if out := s.must(t, "volume restore db", "done"); strings.Contains(out, "warning") {
				t.Errorf("a restore after the recovery warns:\n%s", out)
			}
		}
		s.wantRows(t, "db", "more")
	})
	t.Run("dump", func(t *testing.T) {
		s.createOn(t, "sql", "tables", "empty", backedUp, dumped)
		s.must(t, "volume backup sql", "succeeded")
		commands := s.advice(t, "volume dump sql", "may lack the data of another swarm", 2)
		s.must(t, commands[0], "orders")
		s.must(t, commands[1], "empty")
	})
}

func TestAdviceForLostNode(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 1, 1)
	backedUp := "--label=skep.backup=" + yearly
	s.Docker(t, s.m, "node", "update", "--availability", "pause", "m1")
	s.createOn(t, "fresh", "unsaved", "lost", backedUp)
	s.createOn(t, "former", "data", "orders", backedUp)
	s.must(t, "volume backup former", "succeeded")
	s.Docker(t, s.m, "service", "rm", "former")
	s.createOn(t, "current", "data", "", backedUp)
	s.Docker(t, s.m, "node", "update", "--availability", "active", "m1")
	s.Dev(t, "kill", "w1", "--containers")
	s.WantProblem(t, s.m, 2*time.Minute, "w1", "down")
	s.must(t, "nodes rm w1 --yes", "removed node w1")

	s.WantProblem(t, s.m, 30*time.Second, "`skep volume release fresh.1`", "No backup of the data is known", "`skep volume backups fresh.1`")
	s.must(t, "volume backups fresh.1", "has no backups")
	s.must(t, "volume release fresh.1", "")
	s.WantRunning(t, s.m, "fresh", 1, time.Minute)

	s.WantProblem(t, s.m, 30*time.Second, "current.1", "of the former service former, run `skep volume restore former.1`")
	s.must(t, "volume restore former.1", "done")
	s.wantRows(t, "current", "orders")
}

func TestDrainOfCacheAndDatabase(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := &backupSwarm{Swarm: harness.NewSwarm(t, 1, 1), m: "m1"}
	s.LoadImages(t)
	s.Docker(t, s.m, "node", "update", "--availability", "pause", "m1")
	s.createOn(t, "cache", "cached", "pages", "--label=skep.stay=false")
	s.createOn(t, "db", "data", "orders")
	s.Docker(t, s.m, "node", "update", "--availability", "active", "m1")

	s.must(t, s.advice(t, "drain w1", "cannot be drained safely", 1)[0], "done")
	s.must(t, "drain w1", "move without data (skep.stay=false)")
	s.WantRunning(t, s.m, "cache", 1, time.Minute)
	s.wantRows(t, "db", "orders")
}
