package standby

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

var roundNote = regexp.MustCompile(`from\s+(\S+);\s+that\s+round\s+paused\s+its\s+writers\s+for\s+(\d+)\s+ms`)

// wantRound waits for a round after a time, and returns its pause. Unlike wantStandby, it makes no node walk the volumes.
func (r *rig) wantRound(t *testing.T, service string, since time.Time) (pause time.Duration) {
	t.Helper()
	harness.Eventually(t, 5*time.Minute, service+" has a new standby copy", func() error {
		out, err := r.Skep(t, r.manager, "explain", service)
		if found := roundNote.FindStringSubmatch(out); found != nil {
			pause, _ = time.ParseDuration(found[2] + "ms")
			if at, _ := time.Parse(time.RFC3339, found[1]); at.After(since) {
				return nil
			}
		}
		return harness.Unexpected(out, err)
	})
	return pause
}

// TestManyFiles prints the figures of the manual, for a small database beside 200,000 files that never change. Half of them
// are in its directory, and half in 100 others.
func TestManyFiles(t *testing.T) {
	const db, files = "sqlite", 200_000
	r := newRig(t, 1, 2)
	r.create(t, db, "-l skep.standby=10s")
	r.wantWrites(t, db, time.Time{})
	data := filepath.Join(r.Node(t, "w1").Dir, "data", "volumes", db, "_data")
	for i := range files {
		dir := data
		if i >= files/2 {
			dir = filepath.Join(data, "dir"+strconv.Itoa(i/1000))
		}
		if i%1000 == 0 {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				t.Fatal(err)
			}
		}
		if err := unix.Mknod(filepath.Join(dir, "upload"+strconv.Itoa(i)), unix.S_IFREG|0o644, 0); err != nil {
			t.Fatal(err)
		}
	}
	r.setOtherWorkers(t, "active")
	var pauses []time.Duration
	for round := range 5 {
		since := time.Now()
		pause, gap := r.wantRound(t, db, since), r.longestGap(t, db, since)
		pauses = append(pauses, pause)
		if t.Logf("round %d: paused for %s, longest gap between writes %s", round+1, pause, gap); pause == 0 || pause > 2*time.Second {
			t.Error("the pause is not within its limit")
		}
	}
	if harness.Contains(r.DaemonLog(t, "m1"), "pause limit") == nil {
		t.Error("a round has reached the pause limit")
	}

	if slices.Min(pauses) > 200*time.Millisecond {
		r.update(t, db, "--label-add", "skep.standby.pause=200ms")
		r.WantProblem(t, "m1", 5*time.Minute, "files, too many to check", "raise skep.standby.pause")
		r.update(t, db, "--label-add", "skep.standby.pause=2s")
		r.wantRound(t, db, time.Now())
	} else {
		t.Log("this machine is too fast to exceed the lowest pause limit")
	}

	r.Dev(t, "kill", "w1", "--containers")
	r.WantProblem(t, "m1", time.Minute, "--node-is-off")
	recovery, _ := r.failOver(t, db, "--node-is-off")
	t.Logf("first write after a failover: %s", recovery)
}
