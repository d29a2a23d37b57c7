package storage

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// slowWriter logs its starts and stops to a volume, and takes three seconds to stop.
const slowWriter = `
services:
  db:
    image: IMAGE
    entrypoint: [sh, -c, "trap 'sleep 3; echo stop >>/data/log; exit' TERM; echo start >>/data/log; sleep 9999 & wait"]
    environment: {SETTING: old}
    volumes: ["data:/data"]
    deploy:
      labels: {skep.stay: "true"}
      update_config: {monitor: 1s}
  web: {image: IMAGE, deploy: {update_config: {monitor: 1s}}}
volumes: {data: {}}
`

// TestRenamedService renames a database in its compose file. It must keep its data, and never run twice.
func TestRenamedService(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", slowWriter)
	p.Must(t, "", harness.DeployAndWait)
	edited := func(pairs ...string) *harness.Project {
		return s.NewProject(t, "shop", strings.NewReplacer(pairs...).Replace(slowWriter))
	}
	edited(":/data", ":/date").Must(t, "", "deploy --plan --resolve-image never", "mounts nothing at /data")
	edited("db:", "pg:", ":/data", ":/date").Must(t, "", "deploy --plan --prune --resolve-image never", "mounts nothing at /data")

	otherImage := edited("db:", "pg:", "IMAGE\n", "skep.test/other:1\n")
	if out, err := otherImage.Skep(t, "", "deploy", "--plan", "--resolve-image", "never"); err == nil || !strings.Contains(out, "--prune") {
		t.Errorf("the plan of a rename with another image: %v", harness.Unexpected(out, err))
	}

	p = s.NewProject(t, "plain", strings.Replace(slowWriter, `labels: {skep.stay: "true"}`, "", 1))
	p.Must(t, "", harness.DeployAndWait)
	p = s.NewProject(t, "plain", strings.NewReplacer(`labels: {skep.stay: "true"}`, "", "db:", "pg:").Replace(slowWriter))
	if out, err := p.Skep(t, "", "deploy", "--resolve-image", "never"); err == nil || !strings.Contains(out, "deploy with --prune") {
		t.Errorf("a rename of a service without labels: %v", harness.Unexpected(out, err))
	}

	const refusal = "would run the same program as service shop_db on shop_data"
	s.WantRefused(t, "m1", refusal, "stack", "deploy", "--resolve-image=never", "-c", filepath.Join(edited("db:", "pg:").Dir, "compose.yaml"), "shop")
	p = edited("db:", "pg:", "old", "new", "9999", "8888", ":/data", ":/data/",
		"      labels:", "      placement: {constraints: [node.platform.os==linux]}\n      labels:")
	if out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err == nil || !strings.Contains(out, "beside service shop_db") {
		t.Errorf("a deployment without --prune: %v\n%s", err, out)
	}
	p.Must(t, "", harness.DeployAndWait+" --prune", "volume shop_data stays on node")
	p.WantFiles(t, "pg", "start\nstop\nstart\n", "/data/log")
	p.Must(t, "", "rollback shop")
	p.WantFiles(t, "db", "start\nstop\nstart\nstop\nstart\n", "/data/log")
}

// TestRenamedAfterNodeLoss replaces a service whose node is gone. The new one must wait until the data is restored.
func TestRenamedAfterNodeLoss(t *testing.T) {
	t.Parallel()
	s := newBackupSwarm(t, 1, 1)
	s.createStaying(t, "db", "w1")
	s.ExecInTask(t, "m1", "db", "sh", "-c", "echo kept >/data/file")
	s.must(t, "volume backup db", "succeeded")
	s.Dev(t, "kill", "w1", "--containers")
	s.Docker(t, "m1", "node", "rm", "--force", "w1")
	s.Docker(t, "m1", "service", "rm", "db")
	s.CreateService(t, "m1", "pg", []string{"--detach", "--label", "skep.stay=true", "--mount", "src=db_data,dst=/data"}, "pause")
	s.WantProblem(t, "m1", time.Minute, "pg.1 waits for node w1", "`skep volume restore db.1`")
	s.must(t, "volume restore db --node m1", "done")
	s.WantRunning(t, "m1", "pg", 1, time.Minute)
	if got := s.ExecInTask(t, "m1", "pg", "cat", "/data/file"); got != "kept" {
		t.Errorf("after the restore, the task reads %q", got)
	}
}

// migratedWeb is a service with a published port that waits for a migration.
const migratedWeb = `
services:
  migrate: {image: IMAGE, entrypoint: [sh, -c, "exit 0"], deploy: {restart_policy: {condition: none}}}
  web:
    image: IMAGE
    ports: ["8080:80"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}}
`

// TestPruneWithFailedDependency renames a service in a release whose migration fails. The old one must keep running.
func TestPruneWithFailedDependency(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", migratedWeb)
	p.Must(t, "", harness.DeployAndWait)
	before := p.TaskID(t, "web")

	renamed := strings.Replace(migratedWeb, "web:", "site:", 1)
	failing := strings.Replace(renamed, "exit 0", "exit 3", 1)
	for _, file := range []string{
		failing,
		failing, // its paused update now fails the deployment
		strings.Replace(failing, "services:", "services:\n  admin: {image: IMAGE}", 1), // the same program as web
		strings.Replace(renamed, "{restart_policy:", "{placement: {constraints: [node.labels.missing==1]}, restart_policy:", 1),
	} {
		out, err := s.NewProject(t, "shop", file).Skep(t, "", strings.Fields(harness.DeployAndWait+" --prune --timeout 10s")...)
		if err == nil || !strings.Contains(out, "service shop_web was not removed") || p.TaskID(t, "web") != before {
			t.Fatalf("%s\n%v\n%s", file, err, out)
		}
	}
	s.NewProject(t, "shop", renamed).Must(t, "", harness.DeployAndWait+" --prune", "removed service shop_web\n", "created service shop_site")

	// A service that has nothing in common with the old one needs its share of the quota.
	p.Must(t, "", "limit set shop --tasks 1")
	other := s.NewProject(t, "shop", `services: {idle: {image: IMAGE, entrypoint: [sleep, "9999"], deploy: {update_config: {monitor: 1s}}}}`)
	other.Must(t, "", harness.DeployAndWait+" --prune", "removed service shop_site", "created service shop_idle")
}

// TestRenamedBesideUnprotectedWriter replaces a service after another writer of its volume has started on an empty copy.
func TestRenamedBesideUnprotectedWriter(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	create := func(name string, flags ...string) {
		s.CreateService(t, "m1", name, append(flags, "--detach", "--mount", "src=data,dst=/data"), "pause")
	}
	create("db", "--constraint", "node.hostname==w1")
	s.WantRunning(t, "m1", "db", 1, time.Minute)
	s.ExecInTask(t, "m1", "db", "sh", "-c", "echo kept >/data/file")
	create("web", "--constraint", "node.hostname==m1", "--label", "skep.stay=false")
	s.WantRunning(t, "m1", "web", 1, time.Minute)

	s.Docker(t, "m1", "service", "rm", "db")
	create("pg")
	s.WantRunning(t, "m1", "pg", 1, time.Minute) // at the home, which the other writer has not taken
	s.WantProblem(t, "m1", time.Minute, "web.1 has its own copy of volume data on node m1", "where pg.1 has its data")
	if got := s.ExecInTask(t, "m1", "pg", "cat", "/data/file"); got != "kept" {
		t.Errorf("the task reads %q", got)
	}
}
