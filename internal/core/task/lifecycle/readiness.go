package lifecycle

import "time"

const (
	// ProbeEvery is the interval between the readiness probes of a running task, and the timeout of each.
	ProbeEvery = 2 * time.Second
	// probeStreak is the number of consecutive results that change a verdict.
	probeStreak = 2
	// returnEvery limits how often a task becomes ready again, because each change is sent to all nodes.
	returnEvery = 10 * time.Second
)

// Readiness is the verdict on a running task. The zero value is that of an unready task.
type Readiness struct {
	Ready bool
	// Returned is when the task last became ready; zero if that is unknown.
	Returned time.Time

	streak int // consecutive results that contradict Ready
}

// Next returns the verdict after a probe.
func (r Readiness) Next(passed bool, now time.Time) Readiness {
	if passed == r.Ready {
		r.streak = 0
		return r
	}
	r.streak++
	switch {
	case r.streak < probeStreak:
	case !passed:
		r.Ready, r.streak = false, 0
	case now.Sub(r.Returned) >= returnEvery:
		r = Readiness{Ready: true, Returned: now}
	}
	return r
}
