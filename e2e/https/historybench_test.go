package https

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestBenchHistory times `skep top` on a worker that has a week of 100 replicas.
func TestBenchHistory(t *testing.T) {
	if os.Getenv("SKEP_BENCH") == "" {
		t.Skip("set SKEP_BENCH=1")
	}
	s := harness.NewSwarm(t, 1, 1)
	s.WriteUsageHistory(t, "w1", 100)
	for _, command := range []string{"top --since 7d", "--json top --since 7d", "top --since 12h"} {
		var times []time.Duration
		for range 5 {
			began := time.Now()
			out, err := s.Skep(t, "m1", strings.Fields(command)...)
			times = append(times, time.Since(began))
			if err != nil || strings.Count(out, "shop_web.") != 100 {
				t.Fatalf("skep %s: %v: %.2000s", command, err, out)
			}
		}
		slices.Sort(times)
		t.Logf("skep %s: %v (median of 5)", command, times[2].Round(time.Millisecond))
	}
}
