package storage

import (
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// TestRestoreOfPrimarySlot loses a swarm in which the only replica of a service was in slot 2. The last backup of slot 1
// is from before that.
func TestRestoreOfPrimarySlot(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic")
	location, key := t.TempDir(), filepath.Join(t.TempDir(), "recovery.key")
	start := func(t *testing.T, workers int, keyFlag string) *backupSwarm {
		t.Helper()
		s := &backupSwarm{harness.NewSwarm(t, 1, workers), "m1", location, key}
		s.LoadImages(t)
		s.must(t, "volume target add nas "+location+" "+keyFlag+" "+key, "added")
		return s
	}
	flags := func(more ...string) []string {
		return append(more, "--mount", "source=data-{{.Task.Slot}},target=/data", "--label", "skep.backup="+yearly)
	}
	if !t.Run("the old swarm", func(t *testing.T) {
		s := start(t, 2, "-o")
		s.CreateService(t, "m1", "db", flags("--replicas", "2", "--replicas-max-per-node", "1", "--constraint", "node.role==worker"))
		s.WantRunning(t, "m1", "db", 2, time.Minute)
		s.must(t, "volume backup db.1", "succeeded")
		s.Dev(t, "kill", s.Docker(t, "m1", "service", "ps", "--filter", "name=db.1", "--format", "{{.Node}}", "db"))
		s.WantRunning(t, "m1", "db", 1, 2*time.Minute)
		s.Docker(t, "m1", "service", "update", "--detach", "--replicas", "1", "--label-rm", "skep.backup", "--label-add", "skep.stay=false", "db")
		s.ExecInTask(t, "m1", "db", "sh", "-c", "echo newest >/data/rows")
		s.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.backup="+yearly, "--label-rm", "skep.stay", "db")
		s.must(t, "volume backup db.2", "succeeded")
	}) {
		return
	}
	wantNewest := func(t *testing.T, s *backupSwarm, oldCopies ...string) {
		t.Helper()
		s.WantRunning(t, "m1", "db", 1, time.Minute)
		if got := s.ExecInTask(t, "m1", "db", "cat", "/data/rows"); got != "newest" {
			t.Errorf("the service reads %q", got)
		}
		s.WantCopies(t, "data-1", append(oldCopies, "m1: home, protected: (db.1)")...)
		s.WantCopies(t, "data-2", append(oldCopies, "m1: home, protected: db.2")...)
		list := new(skepv1.VolumeOverview)
		if err := protojson.Unmarshal([]byte(s.must(t, "--json volume ls db", "")), list); err != nil {
			t.Fatal(err)
		}
		if slots := list.GetSlots(); len(slots) != 2 || slots[0].GetPrimary() || !slots[1].GetPrimary() {
			t.Errorf("slot 2 is not the only primary one: %v", slots)
		}
	}
	t.Run("deployed first", func(t *testing.T) {
		s := start(t, 0, "--key")
		s.refused(t, "volume restore db", "name the slot, as db.2")
		s.CreateService(t, "m1", "db", flags())
		s.refused(t, "volume restore data-1", "name the slot, as db.2")
		s.refused(t, "volume restore db.2", "remove the service, restore db.2")
		s.Docker(t, "m1", "service", "rm", "db")
		s.must(t, "volume restore db.2", "done")
		s.CreateService(t, "m1", "db", flags())
		wantNewest(t, s)
	})
	t.Run("scaled up", func(t *testing.T) {
		s := start(t, 0, "--key")
		s.CreateService(t, "m1", "db", flags("--replicas", "2"))
		s.refused(t, "volume restore db", "repeat the command for the others")
		s.must(t, "volume restore db.2", "done")
		s.must(t, "volume restore db.1", "done")
		s.Docker(t, "m1", "service", "scale", "db=1")
		wantNewest(t, s, "m1: old copy: -")
	})
	t.Run("another swarm has backed up an empty slot 1", func(t *testing.T) {
		s := start(t, 0, "--key")
		s.CreateService(t, "m1", "db", flags())
		s.must(t, "volume backup db", "succeeded")
		s.refused(t, "volume restore db --plan", "last backup with `skep volume restore db.1 --backup "+s.backups(t, "db")[0].GetSnapshot()[:8])
		start(t, 0, "--key").refused(t, "volume restore db", "name the slot, as db.2")
	})
	t.Run("no backup of slot 1", func(t *testing.T) {
		harness.Run(t, "rm", "-r", filepath.Join(location, "volumes", "db.1"))
		start(t, 0, "--key").refused(t, "volume restore db", "name the slot, as db.2")
	})
}
