package sim

import (
	"flag"
	"runtime"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/slow"
)

var (
	seedFlag = flag.Uint64("seed", 0, "run the random simulation from this seed only")
	forFlag  = flag.Duration("for", 0, "how much of the swarm's time the random simulation takes, before it heals")
	logFlag  = flag.Bool("log", false, "print the logs of all nodes")
)

// skipIfRaceCrashes skips a test under the race detector unless it runs on one thread. With more threads, bubbles that
// have many timers crash the detector (golang.org/issue/76691).
func skipIfRaceCrashes(t *testing.T) {
	t.Helper()
	if fixture.RaceEnabled() && runtime.GOMAXPROCS(0) > 1 {
		t.Skip("needs -cpu 1 under the race detector: run make race-swarm")
	}
}

// TestRandom runs random user actions and faults against swarms.
func TestRandom(t *testing.T) {
	simulate(t, slow.Pick([]uint64{1, 2}, []uint64{1}), time.Minute, func(w *world, seed uint64, length time.Duration) {
		w.initSwarm(3)
		newUser(w, seed).live(length)
	})
}

// simulate runs a simulation on five machines, with the given seeds or the one from -seed.
func simulate(t *testing.T, seeds []uint64, length time.Duration, run func(w *world, seed uint64, length time.Duration)) {
	t.Helper()
	name := t.Name()
	if *seedFlag != 0 {
		seeds = []uint64{*seedFlag}
	}
	if *forFlag != 0 {
		length = *forFlag
	}
	for _, seed := range seeds {
		ok := t.Run("seed", func(t *testing.T) {
			inWorld(t, seed, 5, func(w *world) { run(w, seed, length) })
		})
		if !ok {
			t.Errorf("seed %d failed; again with: go test ./internal/sim -run '^%s$' -seed %d -for %v -log", seed, name, seed, length)
		}
	}
}
