package autoscale

import (
	"slices"
	"time"
)

// windowSamples is the number of samples in a window.
const windowSamples = int(window / Every)

// Memory is what a leader remembers of one service. It is immutable, and the zero value remembers nothing.
type Memory struct {
	// at is the time of the last decision, and replicas the lower of the counts before and after it.
	at       time.Time
	replicas uint64
	// points are the last samples, newest first.
	points [windowSamples]point
	// wishes are the counts wanted within Hold that no later wish has reached: the highest is first.
	wishes []wish
	// ready is when this leader first saw each task ready, by task ID.
	ready map[string]time.Time
	// grown is when growth was last proposed.
	grown time.Time
	// blind is since when a measure has had no figures; zero if all have.
	blind time.Time
}

// point is the total load of a service in one sample.
type point struct {
	// cpus counts missing figures as zero, and cpusAssumed as the target.
	cpus, cpusAssumed float64
	requests          float64
	// incomplete is set if a router was not measured.
	incomplete bool
}

type wish struct {
	replicas uint64
	at       time.Time
}

// resumed returns the memory for a decision at now. A leader that has not watched the service, or a count that has
// grown since the last decision, starts the waits.
func (m Memory) resumed(replicas uint64, now time.Time) Memory {
	if gap := now.Sub(m.at); m.at.IsZero() || gap < 0 || gap > maxGap {
		m = Memory{grown: now}
	}
	if replicas > m.replicas {
		m = m.wishing(replicas, now)
	}
	m.at, m.replicas = now, replicas
	return m
}

func (m Memory) wishing(replicas uint64, now time.Time) Memory {
	kept := slices.DeleteFunc(slices.Clone(m.wishes), func(w wish) bool { return w.replicas <= replicas || now.Sub(w.at) >= Hold })
	m.wishes = append(kept, wish{replicas, now}) //nolint:gocritic // kept is a copy
	return m
}

func (m Memory) sampled(p point) Memory {
	copy(m.points[1:], m.points[:])
	m.points[0] = p
	return m
}

// mean returns the load over the window.
func (m Memory) mean() point {
	var sum point
	for _, p := range m.points {
		sum = point{sum.cpus + p.cpus, sum.cpusAssumed + p.cpusAssumed, sum.requests + p.requests, sum.incomplete || p.incomplete}
	}
	n := float64(len(m.points))
	return point{sum.cpus / n, sum.cpusAssumed / n, sum.requests / n, sum.incomplete}
}
