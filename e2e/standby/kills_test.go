package standby

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/sim/seed"
)

// TestDatabasesSurviveKills kills the node of four databases ten times, and fails them over. Before most of those kills, it
// also kills the node of their standbys or the leader. Each kill is aimed at a round.
func TestDatabasesSurviveKills(t *testing.T) {
	r, rng := newRig(t, 3, 2, "wordpress-images.sh"), rand.New(rand.NewPCG(seed.For(t), 0))
	kinds := []string{"postgres", "mariadb", "sqlite", "mapped"}
	for _, kind := range kinds {
		r.create(t, kind, "")
	}
	for _, kind := range kinds {
		r.wantWrites(t, kind, time.Time{})
	}
	r.setOtherWorkers(t, "active")
	source, standby, recoveries := "w1", "w2", map[string][]time.Duration{}
	for i := range 10 {
		since := time.Now()
		for _, kind := range kinds {
			r.wantStandby(t, kind, since)
		}
		leader, err := r.Leader(t, r.manager)
		if err != nil {
			t.Fatal(err)
		}
		r.manager = map[bool]string{true: "m2", false: "m1"}[leader == "m1"]
		victim := []string{source, standby, leader}[i%3]
		nextCapture := r.wantStandby(t, kinds[i%len(kinds)], time.Now()).GetCopiedAt().AsTime().Add(5 * time.Second)
		time.Sleep(time.Until(nextCapture) + time.Duration(rng.IntN(400)-250)*time.Millisecond)
		if r.Dev(t, "kill", victim, "--containers"); victim != source {
			r.Dev(t, "start", victim)
			time.Sleep(time.Duration(rng.IntN(4000)) * time.Millisecond)
			r.Dev(t, "kill", source, "--containers")
		}
		r.WantProblem(t, r.manager, 2*time.Minute, "--node-is-off")
		r.WantReady(t, r.manager, standby)
		for _, kind := range kinds {
			recovery, lost := r.failOver(t, kind, "--node-is-off")
			recoveries[kind] = append(recoveries[kind], recovery)
			t.Logf("kill %d, of %s: %s lost %d rows, and wrote again after %s", i+1, victim, kind, lost, recovery)
		}
		r.Dev(t, "start", source)
		for _, kind := range kinds {
			r.deleteOldCopy(t, kind, source)
		}
		source, standby = standby, source
	}
	for _, kind := range kinds {
		t.Logf("%s: recovery times %v", kind, slices.Sorted(slices.Values(recoveries[kind])))
	}
	r.WantProblem(t, r.manager, 2*time.Minute)
}
