package storage

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestOldServerReturns lets a server that was given up make backups beside the swarm that has replaced it.
func TestOldServerReturns(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	old := newBackupSwarm(t, 1, 0)
	replacement := func() *backupSwarm {
		s := &backupSwarm{harness.NewSwarm(t, 1, 0), "m1", old.location, old.key}
		s.LoadImages(t)
		return s
	}
	write := func(s *backupSwarm, row string) {
		s.ExecInTask(t, s.m, "db", "sh", "-c", "echo "+row+" >>/data/rows")
		s.must(t, "volume backup db", "succeeded")
	}
	wantRows := func(s *backupSwarm, want string) {
		t.Helper()
		s.WantRunning(t, s.m, "db", 1, time.Minute)
		if got := strings.Join(strings.Fields(s.ExecInTask(t, s.m, "db", "cat", "/data/rows")), " "); got != want {
			t.Errorf("the rows are %q, want %q", got, want)
		}
	}
	recovery := "backup restore --from " + old.location + " -i " + old.key + " --alone --yes"
	old.must(t, "volume target add nas "+old.location+" --key "+old.key+" --all", "")
	old.CreateService(t, old.m, "db", []string{"--mount", "source=data,target=/data"})
	write(old, "before")
	old.must(t, "backup now --state-only", "on target nas")

	next := replacement()
	next.must(t, recovery, "running")
	write(next, "recovered")
	next.must(t, "backup now --state-only", "on target nas")
	next.WantProblem(t, next.m, time.Minute)

	write(old, "returned")
	old.WantProblem(t, old.m, time.Minute, "a swarm that was recovered from this one", "skep backup claim")
	next.must(t, "volume backups db", "generation first")
	next.WantProblem(t, next.m, time.Minute, "the swarm that this one has replaced", "generation first")
	next.must(t, "volume restore db --yes", "done")
	wantRows(next, "before recovered")
	next.must(t, "backup prune --keep 1d --yes", "deleted")
	old.must(t, "volume restore db --yes", "done")
	wantRows(old, "before returned")

	third := replacement()
	out, err := third.try(t, recovery)
	later := regexp.MustCompile(`(?m)^ +(\d{8}-\d{6}): `).FindStringSubmatch(out)
	if err == nil || later == nil || !strings.Contains(out, "first: ") {
		t.Fatalf("a further recovery has not asked for a generation: %v\n%s", err, out)
	}
	third.must(t, recovery+" --plan --generation "+later[1], "volume data")
	old.must(t, "backup claim", "on target nas")
	old.WantProblem(t, old.m, time.Minute)
	third.must(t, recovery, "running")
	wantRows(third, "before returned")
}

// TestFullTarget frees a target without a new backup, and continues the series whichever labels the service gets.
func TestFullTarget(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	needPrograms(t, "restic")
	disk := t.TempDir()
	harness.Run(t, "mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", disk)
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := &backupSwarm{harness.NewSwarm(t, 1, 0), "m1", disk, filepath.Join(t.TempDir(), "recovery.key")}
	s.LoadImages(t)
	s.CreateService(t, s.m, "db", []string{"--mount", "source=data,target=/data"})
	s.must(t, "volume target add nas "+disk+" -o "+s.key+" --all", "That covers")
	s.must(t, "backup now --state-only", "on target nas")
	change := func() { s.ExecInTask(t, s.m, "db", "sh", "-c", "head -c 5000000 /dev/urandom >/data/file") }
	for range 3 {
		change()
		s.must(t, "volume backup db", "succeeded")
	}
	s.must(t, "volume test db", "succeeded")
	harness.Run(t, "sh", "-c", `cat /dev/zero >"$1" 2>/dev/null; truncate --size=-1M "$1"`, "sh", filepath.Join(disk, "other"))
	change()
	s.refused(t, "volume backup db", "no space left")

	s.must(t, "backup prune", "deleted 0 backups")
	s.refused(t, "backup prune db --keep 1d", "--yes")
	s.refused(t, "backup prune db --keep soon", "24h,7d")
	s.must(t, "backup prune db --keep 1d --yes", "deleted 2 backups")
	s.Docker(t, s.m, "service", "update", "--label-add", "skep.backup.keep=2d", "db")
	s.must(t, "volume backup db", "succeeded")
	if _, err := os.Stat(filepath.Join(disk, "volumes")); err == nil || len(s.backups(t, "db")) != 2 {
		t.Errorf("the label has begun a second series: %v", s.backups(t, "db"))
	}
	s.must(t, "volume test db", "succeeded")
	s.WantProblem(t, s.m, time.Minute)
}

// TestBackupsStayReachable changes the labels of two services that share a volume, and then loses their swarm.
func TestBackupsStayReachable(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newBackupSwarm(t, 1, 0)
	s.must(t, "volume target add nas "+s.location+" --key "+s.key+" --all", "")
	s.NewProject(t, "shop", `
services:
  app: {image: IMAGE, command: [serve], volumes: ["pub:/pub", "db:/db"]}
  worker: {image: IMAGE, command: [serve], volumes: ["pub:/pub", "queue:/queue", "index:/index"]}
volumes: {pub: , db: , queue: , index: }
`).Must(t, "", harness.DeployAndWait)
	s.ExecInTask(t, s.m, "shop_worker", "sh", "-c", "seq 300000 >/queue/file")
	s.must(t, "backup now", "stored backup")
	shared := s.backups(t, "shop_worker")[0].GetSnapshot()

	for _, service := range []string{"shop_app", "shop_worker"} {
		s.Docker(t, s.m, "service", "update", "--detach", "--label-add", "skep.backup.keep=9d", service)
	}
	s.must(t, "backup now", "stored backup")
	s.must(t, "volume restore shop_queue --as shop_copy --backup "+shared, "done")

	s.ExecInTask(t, s.m, "shop_worker", "sh", "-c", ": >/queue/file")
	s.must(t, "volume backup shop_worker", "less than a tenth")
	s.refused(t, "volume restore shop_index --plan", "less than a tenth") // it would replace the other volume too

	s.Docker(t, s.m, "service", "update", "--detach", "--label-add", "skep.backup=off", "shop_worker")
	s.must(t, "backup rm shop_worker --yes", "volumes/shop_worker.1")

	next := &backupSwarm{harness.NewSwarm(t, 1, 0), "m1", s.location, s.key}
	next.LoadImages(t)
	next.must(t, "volume target add nas "+s.location+" --key "+s.key, "")
	next.CreateService(t, next.m, "shop_app", []string{"--mount", "source=shop_db,target=/db", "--label", "skep.backup=" + yearly})
	next.must(t, "volume backup shop_app", "succeeded")
	next.refused(t, "volume restore shop_app", "may lack the data of another swarm")
}

// TestRecoveryWithEmptiedDirectory restores an older backup of one directory during a recovery, and then loses that server too.
func TestRecoveryWithEmptiedDirectory(t *testing.T) {
	s := newLostSwarm(t, 0)
	s.LoadImages(t)
	s.Sh(t, `mkdir target uploads files; seq 300000 >uploads/photo; echo text >files/one; cat >compose.yaml <<END
x-s: &s {image: `+testimage.V1+`, command: [serve]}
services:
  app: {<<: *s, volumes: ["db:/db"]}
  web: {<<: *s, volumes: ["db:/db", "$PWD/uploads:/uploads", "$PWD/files:/files"]}
volumes: {db: }
END
		skep deploy --name shop --resolve-image never
		skep volume target add nas $PWD/target -o key --all; skep backup now
		rm uploads/photo; skep exec shop_web sh -c 'echo newest >/db/rows'; skep backup now`)
	const recovery = "skep backup restore --from $PWD/target -i key --alone --yes"
	lose := func() {
		s.lose(t, []string{"m1"}, func() { harness.Run(t, "rm", "-r", s.Dir+"/uploads", s.Dir+"/files") })
	}

	lose()
	s.wantFailure(t, recovery, "less than a tenth")
	s.Sh(t, `skep volume restore $PWD/uploads --yes --backup "$(skep volume backups shop_web | awk 'NR == 2 {print $1}')"`)
	s.want(t, recovery, `^shop_web +running`)
	s.want(t, "skep exec shop_web sh -c 'cat /db/rows /files/one; tail -n1 /uploads/photo'", "^newest", "^text", "^300000")
	s.want(t, recovery+" --plan", "This swarm was recovered")

	lose()
	s.want(t, recovery+" --plan", `/files +shop_web +m1 +[0-9a-f]{8},`)
}
