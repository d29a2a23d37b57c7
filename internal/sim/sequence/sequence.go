// Package sequence runs the numbered command sequences of a model-based test on all CPUs. It has no state. Each test
// decides what a sequence does.
package sequence

import (
	"flag"
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skep-dev/skep/internal/sim/seed"
)

// Runner holds the flags that select sequences.
type Runner struct{ count, only, maxFailures *int64 }

// Flags defines the flags of a test that plays count sequences by default.
func Flags(count int64) Runner {
	return Runner{
		count:       flag.Int64("sequences", count, "the number of command sequences"),
		only:        flag.Int64("sequence", -1, "run only the sequence with this number"),
		maxFailures: flag.Int64("failures", 1, "stop after this number of failed sequences"),
	}
}

// Reduced returns a Runner that plays fewer sequences, by a factor.
func (r Runner) Reduced(factor int) Runner {
	r.count = new(*r.count / int64(factor))
	return r
}

// Run calls play in a subtest for each sequence, and prints the sums of what the calls have counted.
func (r Runner) Run(t *testing.T, play func(t *testing.T, seed, n uint64, counts map[string]int)) {
	t.Helper()
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // the heap is small
	var (
		next, failures atomic.Int64
		workers        sync.WaitGroup
		mu             sync.Mutex // guards total
	)
	total, from, end := map[string]int{}, seed.For(t), *r.count
	if *r.only >= 0 {
		next.Store(*r.only)
		end = *r.only + 1
	}
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			counts := map[string]int{}
			for n := next.Add(1) - 1; n < end && failures.Load() < *r.maxFailures; n = next.Add(1) - 1 {
				if !t.Run(strconv.FormatInt(n, 10), func(t *testing.T) { play(t, from, uint64(n), counts) }) {
					t.Errorf("repeat it with SKEP_SEED=%d and -sequence %d", from, n)
					failures.Add(1)
				}
			}
			mu.Lock()
			defer mu.Unlock()
			for name, n := range counts {
				total[name] += n
			}
		})
	}
	workers.Wait()
	for _, name := range slices.Sorted(maps.Keys(total)) {
		_, _ = fmt.Fprintf(t.Output(), "%9d %s\n", total[name], name) // it never fails
	}
}
