package upgrade

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeKeepsCopies upgrades a swarm whose records name no homes, and in which some volumes have several copies.
// Every task keeps its copy, also when it is restarted, and new services find the data of removed ones.
func TestUpgradeKeepsCopies(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSwarm(t, harness.ProgramAt(t, release025), 3, 1)
	s.LoadImages(t)
	s.createOn(t, "w1", "db", "data")
	s.createOn(t, "m2", "worker", "uploads")
	s.createOn(t, "m2", "web", "uploads")
	s.addReplicaOn(t, "m3", "web")
	s.createOn(t, "m3", "builder", "html")
	s.createOn(t, "m3", "site", "html,readonly")
	s.addReplicaOn(t, "m1", "site")
	s.createOn(t, "m1", "left", "files", "--constraint", "node.hostname==m1")
	s.createOn(t, "m2", "right", "files", "--constraint", "node.hostname==m2")
	s.createOn(t, "m3", "gone", "archive")
	for _, service := range []string{"db", "worker", "builder", "left", "right", "gone"} {
		s.ExecInSlots(t, service, 1, "echo "+service+" >/data/mark")
	}
	s.ExecInSlots(t, "web", 2, "[ -e /data/mark ] || echo web >/data/mark")
	s.Docker(t, "m1", "service", "rm", "gone")

	// The node of each replica, and which service has marked its copy.
	places := map[string][]string{
		"db": {"w1 db"}, "worker": {"m2 worker"}, "web": {"m2 worker", "m3 web"},
		"builder": {"m3 builder"}, "site": {"m3 builder", "m1 empty"}, "left": {"m1 left"}, "right": {"m2 right"},
	}
	services := slices.Sorted(maps.Keys(places))
	wantCopies := func() {
		t.Helper()
		for _, service := range services {
			s.wantMarks(t, service, places[service]...)
		}
		s.WantCopies(t, "data", "w1: home, protected: db.1")
		s.WantCopies(t, "uploads", "m2: home, protected: web.1, worker.1", "m3: separate: web.2")
		s.WantCopies(t, "html", "m3: home, protected: builder.1, site.1", "m1: separate: site.2")
		s.WantCopies(t, "files", "m1: home, protected: left.1", "m2: separate, protected: right.1")
		s.WantCopies(t, "archive", "m3: home, protected: (gone.1)")
	}
	tasks := taskIDs(t, s.Swarm, services...)

	s.upgradeTogether(t)
	wantCopies()
	wantSameTasks(t, s.Swarm, tasks, services...)

	for _, service := range services {
		s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--force", service)
	}
	for _, service := range services {
		harness.Eventually(t, time.Minute, "the tasks of "+service+" are replaced", func() error {
			running, err := s.Running(t, "m1", service)
			isOld := func(task harness.Task) bool { return slices.Contains(tasks, task.ID) }
			if err != nil || len(running) != len(places[service]) || slices.ContainsFunc(running, isOld) {
				return harness.Unexpected(fmt.Sprint(running), err)
			}
			return nil
		})
	}
	wantCopies()

	s.Docker(t, "m1", "service", "rm", "db", "worker")
	for name, volume := range map[string]string{"pg": "data", "jobs": "uploads", "back": "archive"} {
		s.CreateService(t, "m1", name, volumeFlags(volume), "pause")
	}
	s.wantMarks(t, "pg", "w1 db")
	s.wantMarks(t, "jobs", "m2 worker")
	s.wantMarks(t, "back", "m3 gone")
}

// TestUpgradeDuringMove upgrades a swarm that keeps one record for each slot, while it moves a volume. The move
// completes, and the old version's backup restores, also in a new swarm.
func TestUpgradeDuringMove(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSwarm(t, harness.ProgramAt(t, release016), 1, 2)
	s.LoadImages(t)
	target := t.TempDir()
	key := filepath.Join(t.TempDir(), "key")
	s.withOldClient(t, "volume target add nas "+target+" -o "+key)
	s.createOn(t, "w1", "db", "data", "--label", "skep.stay=true", "--label", "skep.backup=@yearly")
	s.ExecInSlots(t, "db", 1, "echo saved >/data/mark")
	s.withOldClient(t, "volume backup data")
	s.ExecInSlots(t, "db", 1, "echo moved >/data/mark; busybox head -c 3000000 /dev/urandom >/data/large")
	s.withOldClient(t, "volume move data --to w2 --detach --rate 100kB")

	s.upgradeTogether(t)
	s.wantSkep(t, "volume ls", "move of volume data")
	harness.Eventually(t, 3*time.Minute, "db runs on w2", func() error {
		running, err := s.Running(t, "m1", "db")
		if err != nil || len(running) != 1 || running[0].Node != "w2" {
			return harness.Unexpected(fmt.Sprint(running), err)
		}
		return nil
	})
	s.wantMarks(t, "db", "w2 moved")
	s.wantSkep(t, "volume restore data")
	s.wantMarks(t, "db", "w2 saved")

	fresh := newSwarm(t, harness.SkepBinary(t), 1, 0)
	fresh.LoadImages(t)
	fresh.wantSkep(t, "volume target add nas "+target+" --key "+key)
	fresh.wantSkep(t, "volume restore db")
	fresh.CreateService(t, "m1", "db", volumeFlags("data"), "pause")
	fresh.wantMarks(t, "db", "m1 saved")
}
