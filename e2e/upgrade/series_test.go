package upgrade

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// target is a directory with the backups of a swarm, which tests also read with restic.
type target struct{ dir, key string }

func (s *swarm) addTarget(t *testing.T) target {
	t.Helper()
	nas := target{t.TempDir(), filepath.Join(t.TempDir(), "key")}
	s.withOldClient(t, "volume target add nas "+nas.dir+" --all -o "+nas.key)
	return nas
}

// restic runs restic on the repository below all/ of the service db.
func (nas target) restic(t *testing.T, args ...string) string {
	t.Helper()
	password := harness.Run(t, harness.SkepBinary(t), "volume", "key", "db", "--all", "--key", nas.key)
	env := []string{"RESTIC_PASSWORD=" + strings.TrimSpace(password), "RESTIC_REPOSITORY=" + nas.dir + "/all/db.1", "restic", "--no-cache"}
	return harness.Run(t, "env", append(env, args...)...)
}

// backdate adds a backup of years ago, with the tags of the newest one. It returns its ID.
func (nas target) backdate(t *testing.T, date string) string {
	t.Helper()
	var list []struct {
		ID   string   `json:"id"`
		Tags []string `json:"tags"`
	}
	read := func() {
		if err := json.Unmarshal([]byte(nas.restic(t, "snapshots", "--json", "--no-lock", "--tag", "skep")), &list); err != nil {
			t.Fatal(err)
		}
	}
	read()
	tags := slices.DeleteFunc(list[len(list)-1].Tags, func(tag string) bool { return strings.HasPrefix(tag, "after=") })
	nas.restic(t, "backup", "--time", date+" 03:00:00", "--tag", strings.Join(tags, ","), "main_test.go")
	read()
	return list[0].ID
}

// TestBackupsOfPreviousRelease upgrades a swarm in which a label has stranded the backups of --all, and the limit of 50 GiB
// has left out a volume.
func TestBackupsOfPreviousRelease(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSwarm(t, harness.ProgramAt(t, harness.PreviousRelease), 1, 0)
	s.LoadImages(t)
	nas := s.addTarget(t)
	s.createOn(t, "m1", "db", "data")
	s.createOn(t, "m1", "photos", "large")
	s.ExecInSlots(t, "photos", 1, "cd /data; dd if=/dev/zero of=0 bs=1M count=64; for i in $(seq 820); do ln 0 $i; done")
	s.ExecInSlots(t, "db", 1, "echo first >/data/mark")
	s.withOldClient(t, "backup now --all")
	stranded := nas.backdate(t, "2020-01-01")
	s.Docker(t, "m1", "service", "update", "--label-add", "skep.backup.keep=1d", "db")
	s.withOldClient(t, "volume backup db")
	if _, err := os.Stat(nas.dir + "/volumes/db.1"); err != nil {
		t.Fatal(err)
	}

	s.upgradeTogether(t)
	s.wantSkep(t, "backup dismiss", "needs a label")
	s.WantProblem(t, "m1", time.Minute, "volume large of service photos", "50 GiB")
	if out, err := s.Skep(t, "m1", "backup", "now"); err == nil || !strings.Contains(err.Error(), "skep.backup.include") {
		t.Errorf("the backup has not failed for the large volume: %v\n%s", err, out)
	}
	harness.Eventually(t, 2*time.Minute, "of the superseded backups, only the old one expires", func() error {
		if left := nas.restic(t, "snapshots", "--json", "--no-lock"); strings.Contains(left, stranded) || !strings.Contains(left, "short_id") {
			return errors.New(left)
		}
		return nil
	})
	s.Docker(t, "m1", "service", "update", "--label-add", "skep.backup.exclude=/data", "photos")
	s.wantSkep(t, "backup now", "stored backup")
	s.WantProblem(t, "m1", time.Minute)
}

// TestOldServerOfPreviousRelease lets the lost server go on with the previous release.
func TestOldServerOfPreviousRelease(t *testing.T) {
	harness.SkipUnlessFull(t)
	lost := newSwarm(t, harness.ProgramAt(t, harness.PreviousRelease), 1, 0)
	lost.LoadImages(t)
	nas := lost.addTarget(t)
	lost.createOn(t, "m1", "db", "data")
	lost.ExecInSlots(t, "db", 1, "echo saved >/data/mark")
	lost.withOldClient(t, "backup now --all")
	var expired string
	for _, date := range []string{"2020-08-01", "2020-07-01", "2020-06-01", "2020-05-01", "2020-04-01", "2020-03-01", "2020-02-01"} {
		expired = nas.backdate(t, date)
	}

	fresh := newSwarm(t, harness.SkepBinary(t), 1, 0)
	fresh.LoadImages(t)
	fresh.wantSkep(t, "backup restore --from "+nas.dir+" -i "+nas.key+" --alone --yes")
	fresh.ExecInSlots(t, "db", 1, "echo recovered >/data/mark")
	fresh.wantSkep(t, "backup now")
	if strings.Contains(nas.restic(t, "snapshots", "--json", "--no-lock"), expired) {
		t.Error("the backups from before the recovery do not expire")
	}
	oldest := nas.backdate(t, "2019-01-01")

	lost.withOldClient(t, "backup now --all")
	if !strings.Contains(nas.restic(t, "snapshots", "--json", "--no-lock"), oldest) {
		t.Error("the old server has deleted a backup of the recovered swarm")
	}
	fresh.wantSkep(t, "volume restore db --yes")
	fresh.wantMarks(t, "db", "m1 recovered")
	fresh.WantProblem(t, "m1", time.Minute, "the swarm that this one has replaced")
}
