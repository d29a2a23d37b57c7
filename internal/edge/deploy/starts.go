package deploy

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// failedStarts follows two ways in which a service that works with Docker Compose never comes up in a swarm: it is
// restarted after it has done its work, or stopped before it has become healthy.
type failedStarts struct {
	// diagnosis describes the last such task, with the line to add to the files; "" if there is none.
	diagnosis string
	// restarts counts the tasks that exited with code 0. Those in the first observation count as one, because they may
	// have run for long.
	restarts int
	// stopped is when a task that was never healthy was last stopped, and nextStop when the next would be; zero if unknown.
	stopped, nextStop time.Time
	// observed is set after the first observation, and wasUp once the service has reached its goal.
	observed, wasUp bool
}

// observe notes the tasks that have ended since the last call. failed is the newest failure, or nil.
func (s *failedStarts) observe(failed *skepv1.TaskFailure, restarted []*skepv1.TaskFailure, up bool, now time.Time) {
	if !s.observed {
		restarted = restarted[:min(1, len(restarted))]
	}
	s.observed, s.wasUp = true, s.wasUp || up
	for _, t := range restarted {
		s.restarts, s.diagnosis = s.restarts+1, t.GetText()
	}
	if failed.GetNeverHealthy() {
		if !s.stopped.IsZero() {
			s.nextStop = now.Add(now.Sub(s.stopped))
		}
		s.stopped, s.diagnosis = now, failed.GetText()
	}
}

// keepFailing reports whether a wait should end: each replica has exited several times, or two starts were stopped and a
// third would outlast the deadline. A worker that exits regularly, but stays up in between, does not end it.
func (s *failedStarts) keepFailing(replicas uint32, deadline time.Time) bool {
	loops := s.restarts >= failuresAllowed*int(max(1, replicas))
	outOfTime := !deadline.IsZero() && s.nextStop.After(deadline)
	return !s.wasUp && (loops || outOfTime)
}
