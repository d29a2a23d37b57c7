package latency_test

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/https/latency"
)

func TestQuantile(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		counts    map[time.Duration]int
		low, high time.Duration
	}{
		"no requests":              {nil, 0, 0},
		"all fast":                 {map[time.Duration]int{ms: 100}, 0, ms},
		"one slow in a hundred":    {map[time.Duration]int{7 * ms: 99, 3000 * ms: 1}, 5 * ms, 10 * ms},
		"ten slow in a hundred":    {map[time.Duration]int{7 * ms: 90, 3000 * ms: 10}, 2500 * ms, 3000 * ms},
		"beyond the highest bound": {map[time.Duration]int{time.Minute: 10}, 10 * time.Second, time.Minute},
	} {
		var h latency.Histogram
		var longest time.Duration
		for d, n := range c.counts {
			longest = max(longest, d)
			for range n {
				h.Count(d)
			}
		}
		if got := h.Quantile(0.95, longest); got < c.low || got > c.high {
			t.Errorf("%s: %v, want %v to %v", name, got, c.low, c.high)
		}
	}
}
