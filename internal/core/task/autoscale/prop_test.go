package autoscale_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// noisy returns a world, a constant load in units of the target, and a function that takes a step with 8 % of noise.
func noisy(t *rapid.T) (w *world, load float64, step func()) {
	load = rapid.Float64Range(0.01, 40).Draw(t, "load")
	random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	w = newWorld(rapid.SampledFrom([]string{"1..99, cpus=1", "0..99, requests=1", "1..99, cpus=1, requests=1"}).Draw(t, "label"), 1)
	return w, load, func() {
		w.cpus = load * (0.92 + 0.16*random.Float64())
		w.requests = w.cpus
		w.step()
	}
}

func TestNoiseNeverChangesASettledCount(t *testing.T) {
	slow.Skip(t)
	rapid.Check(t, func(t *rapid.T) {
		w, load, step := noisy(t)
		settled := uint64(math.Ceil(load))
		w.service.Spec = autoscale.WithReplicas(w.service.GetSpec(), settled)
		for w.elapsed < time.Hour {
			if step(); w.replicas() != settled {
				t.Fatalf("after %s: %d -> %d", w.elapsed, settled, w.replicas())
			}
		}
	})
}

func TestConvergesWithoutFlapping(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w, load, step := noisy(t)
		w.service.Spec = autoscale.WithReplicas(w.service.GetSpec(), rapid.Uint64Range(1, 99).Draw(t, "replicas"))
		for shrunk := false; w.elapsed < time.Hour; {
			before := w.replicas()
			if step(); shrunk && w.replicas() > before {
				t.Fatalf("after %s, it grows again: %d -> %d", w.elapsed, before, w.replicas())
			}
			shrunk = shrunk || w.replicas() < before
		}
		if n := float64(w.replicas()); n < load/1.1 || n > math.Ceil(load*1.2) {
			t.Fatalf("it ends with %v replicas", n)
		}
	})
}

// Whatever the load, the measurements and the leaders do, a service shrinks only after one leader has seen for the
// whole Hold that the load fits into the new count.
func TestNothingShrinksEarly(t *testing.T) {
	slow.Skip(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld("0..20, requests=1", rapid.Uint64Range(0, 20).Draw(t, "replicas"))
		var since time.Duration // when the leader began to watch
		wanted := map[time.Duration]uint64{}
		for range 30 {
			w.requests, w.silent = float64(rapid.IntRange(0, 25).Draw(t, "requests")), rapid.IntRange(0, 8).Draw(t, "silent")/7
			switch rapid.IntRange(0, 7).Draw(t, "event") {
			case 0:
				w.newLeader()
				since = w.elapsed
			case 1:
				w.elapsed += time.Hour
				since = w.elapsed
			}
			for range rapid.IntRange(1, 80).Draw(t, "samples") {
				before := w.replicas()
				w.step()
				wanted[w.elapsed] = w.plan.Wanted
				after := w.replicas()
				if after > min(20, before+max(before, 4)) || after < before && (w.elapsed-since < autoscale.Hold || w.silent > 0) {
					t.Fatalf("%s into the watch: %d -> %d", w.elapsed-since, before, after)
				}
				for at := w.elapsed; after < before && at > w.elapsed-autoscale.Hold; at -= autoscale.Every {
					if wanted[at] > after {
						t.Fatalf("%d -> %d, and %d were wanted %s ago", before, after, wanted[at], w.elapsed-at)
					}
				}
			}
		}
	})
}
