package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestBackupsInterrupted kills the node's daemon and the leader during backups, and rolls a service back.
func TestBackupsInterrupted(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 3, 1)
	t.Run("daemon killed while paused", s.killWhilePaused)
	t.Run("leader killed between hooks", s.killLeaderBetweenHooks)
	t.Run("leader killed while stopped", s.killLeaderWhileStopped)
	t.Run("rollback", s.rollBackDuringBackup)
	s.WantProblem(t, s.m, 2*time.Minute)
}

// wantBackups waits until a service has n backups, and the last one is tested.
func (s *backupSwarm) wantBackups(t *testing.T, service string, n int) {
	t.Helper()
	harness.Eventually(t, 3*time.Minute, fmt.Sprintf("%s has %d backups", service, n), func() error {
		time.Sleep(time.Second)
		out, err := s.try(t, "volume backups "+service)
		if err != nil || strings.Count(out, service+"_data") != n || !strings.HasSuffix(out, "yes\n") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

func (s *backupSwarm) killWhilePaused(t *testing.T) {
	s.createStaying(t, "paused", "w1")
	task, data := s.WantRunning(t, s.m, "paused", 1, time.Minute)[0].ID, s.mountpoint(t, "w1", "paused_data")
	id := s.Docker(t, "w1", "ps", "-q", "--filter", "name=paused.")
	s.Docker(t, "w1", "exec", "-d", id, "sh", "-c", "while :; do echo >>/data/ticks; sleep 0.1; done")
	ticking := func() error {
		before, _ := os.ReadFile(filepath.Join(data, "ticks"))
		time.Sleep(300 * time.Millisecond)
		after, err := os.ReadFile(filepath.Join(data, "ticks"))
		if err != nil {
			return err
		}
		if len(after) <= len(before) {
			return errors.New("the container does not write")
		}
		return nil
	}
	// With so many files in a directory, the second pass runs during the pause. It reads the large one again, which
	// gives the test time to notice.
	harness.Run(t, "sh", "-c", `cd "$1" && seq 10001 | xargs touch`, "sh", data)
	harness.Run(t, "truncate", "-s", "1G", filepath.Join(data, "large"))
	s.must(t, "volume backup -d paused", "")
	harness.Run(t, "touch", filepath.Join(data, "large"))
	harness.Eventually(t, 2*time.Minute, "the container is paused", func() error {
		return harness.Contains(s.Docker(t, "w1", "inspect", "--format", "{{.State.Status}}", id), "paused")
	})
	s.Dev(t, "kill", "w1")
	harness.Eventually(t, 10*time.Second, "the container resumes without a daemon", ticking)
	harness.Run(t, "rm", filepath.Join(data, "large"))
	s.Dev(t, "start", "w1")
	s.wantBackups(t, "paused", 1)
	harness.Eventually(t, 10*time.Second, "the container runs", ticking)
	if status := s.Docker(t, "w1", "inspect", "--format", "{{.State.Status}}", id); status != "running" ||
		s.WantRunning(t, s.m, "paused", 1, time.Minute)[0].ID != task {
		t.Errorf("the container is %s, or its task was replaced", status)
	}
}

// killLeader kills the leader, and starts it again after the election.
func (s *backupSwarm) killLeader(t *testing.T) {
	t.Helper()
	leader, err := s.Leader(t, s.m)
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	other := map[bool]string{true: "m2", false: "m1"}[leader == "m1"]
	harness.Eventually(t, time.Minute, "another manager leads", func() error {
		if now, err := s.Leader(t, other); err != nil || now == leader {
			return harness.Unexpected(now, err)
		}
		return nil
	})
	s.Dev(t, "start", leader)
	s.WantManagers(t, 3, s.ByRole("manager"))
}

func wantHookLog(t *testing.T, data, want string) {
	t.Helper()
	harness.Eventually(t, 2*time.Minute, "the hooks have logged "+want, func() error {
		if log, _ := os.ReadFile(filepath.Join(data, "log")); strings.Join(strings.Fields(string(log)), " ") != want {
			return fmt.Errorf("the log has %s", string(log))
		}
		return nil
	})
}

// killLeaderBetweenHooks checks that the new leader's backup does not begin until the old one has ended.
func (s *backupSwarm) killLeaderBetweenHooks(t *testing.T) {
	s.createStaying(t, "hooked", "w1", "skep.backup.before=echo before >>/data/log; until test -e /data/go; do sleep 0.1; done",
		"skep.backup.after=until test -e /data/go; do sleep 0.1; done; echo after >>/data/log")
	data := s.mountpoint(t, "w1", "hooked_data")
	s.must(t, "volume backup -d hooked", "")
	wantHookLog(t, data, "before")
	s.killLeader(t)
	time.Sleep(20 * time.Second) // a second backup would have reached its hook
	harness.Run(t, "touch", filepath.Join(data, "go"))
	wantHookLog(t, data, "before after before after")
	s.wantBackups(t, "hooked", 1)
}

// stopForBackup begins a backup of a service with the mode stop, whose task takes long to stop.
func (s *backupSwarm) stopForBackup(t *testing.T, service string) {
	t.Helper()
	s.must(t, "volume backup -d "+service, "")
	harness.Eventually(t, time.Minute, "the task is held", func() error {
		out, _ := s.try(t, "explain "+service)
		return harness.Contains(out, "stopped for the backup of "+service+".1")
	})
}

func (s *backupSwarm) killLeaderWhileStopped(t *testing.T) {
	s.createStaying(t, "stopped", "w1", "skep.backup.mode=stop", "skep.pre-stop=sleep 5; echo clean >/data/state")
	s.stopForBackup(t, "stopped")
	s.killLeader(t)
	s.wantBackups(t, "stopped", 1)
	if got := s.ExecInTask(t, s.m, "stopped", "cat", "/data/state"); got != "clean" {
		t.Errorf("the task reads %q", got)
	}
}

// rollBackDuringBackup removes the labels by a rollback, which ends the backup and the command that waits for it.
func (s *backupSwarm) rollBackDuringBackup(t *testing.T) {
	s.CreateService(t, s.m, "rolled", []string{
		"--mount", "source=rolled_data,target=/data", "--constraint", "node.hostname==w1", "--label", "skep.stay=true",
	})
	s.Docker(t, s.m, "service", "update", "-d", "--label-add", "skep.backup="+yearly, "--label-add", "skep.backup.after=echo after >>/data/log",
		"--label-add", "skep.backup.before=echo before >>/data/log; sleep 600", "rolled")
	data, ended := s.mountpoint(t, "w1", "rolled_data"), make(chan string, 1)
	go func() {
		out, _ := s.try(t, "volume backup rolled")
		ended <- out
	}()
	wantHookLog(t, data, "before")
	s.must(t, "rollback --detach --accept rolled 1", "")
	wantHookLog(t, data, "before after")
	if out := <-ended; !strings.Contains(out, "no longer backed up") {
		t.Errorf("the command ended with %q", out)
	}
	if list := s.backups(t, "rolled"); len(list) > 0 {
		t.Errorf("the interrupted backup is listed: %v", list)
	}
}

// TestBackupsGuardData checks the schedule, failing commands, the shrink guard, a damaged repository and a lost node.
func TestBackupsGuardData(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 1, 1)
	t.Run("schedule", s.backUpOnSchedule)
	t.Run("failing commands", s.failCommands)
	t.Run("shrink", s.shrink)
	t.Run("damage", s.damageRepository)
	t.Run("lost node", s.loseNode)
}

func (s *backupSwarm) backUpOnSchedule(t *testing.T) {
	s.createStaying(t, "idle", "w1")
	s.ExecInTask(t, s.m, "idle", "touch", "/data/file")
	soon := time.Now().UTC().Add(20 * time.Second).Format("5 4 15 * * *")
	s.Docker(t, s.m, "service", "update", "-d", "--replicas", "0", "--label-add", "skep.backup="+soon, "--label-add", "skep.backup.dump=false", "idle")
	s.wantBackups(t, "idle", 1)
}

func (s *backupSwarm) failCommands(t *testing.T) {
	s.createStaying(t, "dumped", "w1", "skep.backup.dump=sh /data/dump.sh", "skep.backup.test=grep -q good /backup/dump")
	script := func(text string) { s.ExecInTask(t, s.m, "dumped", "sh", "-c", "echo '"+text+"' >/data/dump.sh") }
	script("echo half; echo refused >&2; exit 3")
	s.refused(t, "volume backup dumped", "the dump command exited with status 3: refused")
	script("echo half; (sleep 8; echo rest) &")
	s.refused(t, "volume backup dumped", "the output may be incomplete")
	s.Docker(t, s.m, "service", "update", "-d", "--label-add", "skep.backup.dump=sh /data/dump.sh | cat", "dumped")
	script("echo half; exit 4")
	s.refused(t, "volume backup dumped", "exited with status 4")
	script("true")
	s.refused(t, "volume backup dumped", "the dump command printed nothing")
	s.refused(t, "volume dump dumped", "has no backups")
	script("echo poor")
	s.must(t, "volume backup dumped", "succeeded")
	s.WantProblem(t, s.m, time.Minute, "restore test", "dumped.1 failed", "exited with status 1")
	script("echo good")
	s.must(t, "volume backup dumped", "succeeded")
	s.must(t, "volume test dumped", "succeeded")
	s.must(t, "volume dump dumped", "good")
	s.refused(t, "volume restore dumped", "is a dump")
	s.WantProblem(t, s.m, time.Minute)
}

func (s *backupSwarm) shrink(t *testing.T) {
	s.createStaying(t, "shrunk", "w1", "skep.backup.keep=1d")
	s.ExecInTask(t, s.m, "shrunk", "sh", "-c", "seq 200000 >/data/file")
	s.must(t, "volume backup shrunk", "succeeded")
	password := strings.TrimSpace(s.must(t, "volume key shrunk --key "+s.key, ""))
	s.wantBackups(t, "shrunk", 1)
	harness.Run(t, "env", "RESTIC_PASSWORD="+password, "restic", "--no-cache", "-r", s.location+"/volumes/shrunk.1", "backup",
		"--time", "2020-01-01 00:00:00", "--tag", "skep,mode=pause,bytes=2000000,swarm="+s.backups(t, "shrunk")[0].GetSwarm(),
		"main_test.go") // it has expired
	s.ExecInTask(t, s.m, "shrunk", "sh", "-c", "seq 3 >/data/file")
	s.must(t, "volume backup shrunk", "less than a tenth")
	s.WantProblem(t, s.m, time.Minute, "shrunk.1", "the larger backups do not expire")
	s.refused(t, "volume restore shrunk", "choose one with --backup")
	before := s.backups(t, "shrunk")
	if len(before) != 3 {
		t.Fatalf("a backup was deleted after a small one: %v", before)
	}
	s.must(t, "volume restore shrunk --plan --backup "+before[1].GetSnapshot()[:8], "1.29MB")
	s.must(t, "volume backup shrunk --accept-size", "succeeded")
	if now := s.backups(t, "shrunk"); len(now) != 3 || now[0].GetSnapshot() != before[1].GetSnapshot() {
		t.Errorf("the expired backup must go, and only that: %v", now)
	}
	s.must(t, "volume restore shrunk --plan", "6B")
	s.WantProblem(t, s.m, time.Minute)
}

func (s *backupSwarm) damageRepository(t *testing.T) {
	s.createStaying(t, "damaged", "w1")
	s.ExecInTask(t, s.m, "damaged", "sh", "-c", "head -c 1000000 /dev/urandom >/data/file")
	s.must(t, "volume backup damaged", "succeeded")
	s.wantBackups(t, "damaged", 1)
	task := s.WantRunning(t, s.m, "damaged", 1, time.Minute)[0].ID
	harness.Run(t, "find", filepath.Join(s.location, "volumes/damaged.1/data"), "-type", "f", "-size", "+100k",
		"-exec", "dd", "if=/dev/zero", "of={}", "bs=100", "count=1", "seek=500", "conv=notrunc", ";")
	s.refused(t, "volume test damaged", "restic restore")
	s.WantProblem(t, s.m, time.Minute, "restore test", "damaged.1 failed")
	s.must(t, "volume restore damaged --plan", "has not passed its restore test")
	s.must(t, "volume backups damaged", "failed")
	s.refused(t, "volume restore damaged", "no data was changed")
	if s.WantRunning(t, s.m, "damaged", 1, time.Minute)[0].ID != task {
		t.Error("the failed restore has replaced the task")
	}
	s.must(t, "volume backup damaged", "succeeded")
	s.must(t, "volume test damaged", "succeeded")
}

func (s *backupSwarm) loseNode(t *testing.T) {
	s.createStaying(t, "lost", "m1")
	s.Docker(t, s.m, "service", "update", "--constraint-rm", "node.hostname==m1", "--update-monitor", "100ms", "lost")
	s.must(t, "volume move lost --to w1", "done")
	s.ExecInTask(t, s.m, "lost", "sh", "-c", "echo saved >/data/file")
	s.must(t, "volume backup lost", "succeeded")
	s.Dev(t, "cut", "w1")
	s.WantProblem(t, s.m, 2*time.Minute, "w1", "down")
	s.refused(t, "volume restore lost", "may still run there")
	s.refused(t, "nodes rm m1 --yes", "is the manager that this command is connected to")
	s.must(t, "nodes rm w1 --yes", "removed node w1")
	s.WantProblem(t, s.m, time.Minute, "`skep volume restore lost.1`. It is from", "skep volume revert")
	time.Sleep(10 * time.Second) // longer than the restart delay
	if volumes := s.Docker(t, "m1", "volume", "ls", "-q"); strings.Contains(volumes, "lost_data") {
		t.Fatal("the service has started on an empty volume")
	}
	s.must(t, "volume restore lost_data", "done")
	if got := s.ExecInTask(t, s.m, "lost", "cat", "/data/file"); got != "saved" {
		t.Errorf("the task reads %q", got)
	}
	s.must(t, "volume backup lost", "succeeded")
	if list := s.backups(t, "lost"); len(list) != 2 {
		t.Errorf("the backups are %v", list)
	}
}
