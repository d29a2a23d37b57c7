// Package latency counts the durations of requests in a histogram, which routers fill and managers add up.
//
// The bounds are part of the format of the usage history, and of the router's metrics.
package latency

import "time"

// Buckets is the length of a Histogram.
const Buckets = 12

// Histogram counts durations by the first of Bounds that they do not exceed. The last bucket counts the rest.
type Histogram [Buckets]uint64

// Bounds returns the upper bounds of the buckets.
func Bounds() [Buckets - 1]time.Duration {
	const ms = time.Millisecond
	return [...]time.Duration{5 * ms, 10 * ms, 25 * ms, 50 * ms, 100 * ms, 250 * ms, 500 * ms, 1000 * ms, 2500 * ms, 5000 * ms, 10000 * ms}
}

// Count adds one duration.
func (h *Histogram) Count(d time.Duration) {
	for i, bound := range Bounds() {
		if d <= bound {
			h[i]++
			return
		}
	}
	h[Buckets-1]++
}

// Add adds the counts of another histogram.
func (h *Histogram) Add(other *Histogram) {
	for i, n := range other {
		h[i] += n
	}
}

// Total returns the number of durations.
func (h *Histogram) Total() (total uint64) {
	for _, n := range h {
		total += n
	}
	return total
}

// Quantile estimates the duration that a share of the durations do not exceed, given the longest of them. It assumes that
// they are spread evenly within each bucket. An empty histogram gives zero.
func (h *Histogram) Quantile(share float64, longest time.Duration) time.Duration {
	rank := share * float64(h.Total())
	bounds := Bounds()
	var lower time.Duration
	for i, bound := range append(bounds[:], longest) {
		n, upper := h[i], min(bound, longest)
		if n > 0 && rank <= float64(n) {
			return lower + time.Duration(float64(upper-lower)*rank/float64(n))
		}
		rank -= float64(n)
		lower = upper
	}
	return 0
}
