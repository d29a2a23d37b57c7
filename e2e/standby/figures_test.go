package standby

import (
	"testing"
	"time"
)

// longestGap returns the longest time between two rows of a writer's last run, since a time.
func (r *rig) longestGap(t *testing.T, kind string, since time.Time) (gap time.Duration) {
	t.Helper()
	runs := r.wantWrites(t, kind, time.Now())
	acks := runs[len(runs)-1].acks
	for i := 1; i < len(acks); i++ {
		if acks[i].at.After(since) {
			gap = max(gap, acks[i].at.Sub(acks[i-1].at))
		}
	}
	return gap
}

// TestBusyGibibyte prints the figures of the manual, for a file of 1 GiB that gets 20 scattered writes a second.
func TestBusyGibibyte(t *testing.T) {
	const db = "mapped"
	r := newRig(t, 1, 2)
	r.create(t, db, "-e MEBIBYTES=1024 -l skep.standby=10s")
	r.wantWrites(t, db, time.Time{})
	r.addBackups(t, db)
	r.must(t, "volume backup "+db)
	r.setOtherWorkers(t, "active")
	since := time.Now()
	for round := range 8 {
		made := r.wantStandby(t, db, since)
		t.Logf("round %d: paused for %d ms, longest gap between writes %s, sent %d MiB",
			round+1, made.GetPausedMillis(), r.longestGap(t, db, since), made.GetCopiedBytes()>>20)
		since = time.Now()
		if made.GetPausedMillis() == 0 || made.GetPausedMillis() > 2000 {
			t.Error("the pause is not within its limit")
		}
	}

	r.update(t, db, "--label-add", "skep.standby.pause=200ms")
	since = time.Now()
	r.WantProblem(t, "m1", 2*time.Minute, "too large or busy", `"mapped/db" with 1.07GB`, "examples/postgres-ha")
	t.Logf("with a limit of 200 ms: longest gap between writes %s", r.longestGap(t, db, since))

	r.Dev(t, "kill", "w1", "--containers")
	r.WantProblem(t, "m1", time.Minute, "--node-is-off")
	recovery, _ := r.failOver(t, db, "--node-is-off")
	starts, began := len(r.runs(t, db)), time.Now()
	r.must(t, "volume restore "+db)
	restored := r.wantWrites(t, db, time.Now())[starts]
	t.Logf("first write after a failover: %s; after a restore: %s", recovery, restored.acks[0].at.Sub(began).Round(100*time.Millisecond))
}
