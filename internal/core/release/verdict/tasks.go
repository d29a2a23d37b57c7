package verdict

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

const (
	// failuresAllowed is the number of task failures at which a wait ends, if no failure action ends it. A single failure
	// may be transient.
	failuresAllowed = 3
	// choiceDelay is how long a task must have waited for a user's choice before the wait ends. Meanwhile the leader
	// measures the copies to choose from, and reacts to the other changes of the deployment.
	choiceDelay = 2 * time.Second
	// UnschedulableTimeout is how long a deployment waits for an unschedulable dependency. A node may be about to join, or
	// the containers of a previous stack about to release their ports.
	UnschedulableTimeout = 30 * time.Second
	// StallTimeout is how long a dependency may be starting before a deployment suspects that it needs a later service.
	StallTimeout = 20 * time.Second
)

// Stall limits the wait of a new service for a dependency that is starting.
type Stall struct {
	// Advice names the service that the dependency may need, and the change to the files.
	Advice string
	// Limit is how long the dependency may be starting; zero if its health is required.
	Limit time.Duration
}

// byTasks reports why a service cannot get its tasks: they keep failing, are not replaced, or find no node.
func (j *judgment) byTasks() Verdict {
	p := j.Last
	last := j.exits.observe(p, j.Begun, j.Verdict.IsReached(), j.now)
	hasFailureAction := rollout.Active(p.GetRollout()) && !p.GetIgnoresFailures() && j.Goal != Replicas
	switch gaveUp := p.GetGaveUp(); {
	case hasFailureAction:
	case gaveUp.GetPermanent():
		return j.failFor(gaveUp, deployments.CodeTaskCannotRun)
	case last != nil && (j.exits.failures >= failuresAllowed || gaveUp != nil):
		return j.failFor(last, deployments.CodeTasksFail)
	case gaveUp != nil && p.GetRollout().GetAbandoned():
		return j.failFor(gaveUp, deployments.CodeTaskCannotRun).With(deployments.NewFailure(deployments.CodeJobAbandoned, p.GetServiceName()))
	case gaveUp != nil:
		return j.failFor(gaveUp, deployments.CodeNoRestart)
	case j.Goal != Completed && j.neverComesUp():
		return j.fail(deployments.CodeTasksFail, j.exits.diagnosis)
	}
	if last != nil {
		j.Progress.State = last.GetText()
	} else if j.exits.diagnosis != "" && p.GetUnschedulable() == "" {
		j.Progress.State = j.exits.diagnosis
	}
	if v := j.byChoice(); v.IsMissed() {
		return v
	}
	if v := j.byStall(); v.IsMissed() {
		return v
	}
	isDependency := j.Goal == Started || j.Goal == Completed
	if j.lasted(&j.since.unschedulable, isDependency && p.GetUnschedulable() != "", UnschedulableTimeout) {
		return j.fail(deployments.CodeUnschedulable, p.GetUnschedulable())
	}
	return Verdict{}
}

// neverComesUp reports whether each replica has exited several times, or two starts were stopped and a third would
// outlast the deadline. A worker that exits regularly, but stays up in between, does come up.
func (j *judgment) neverComesUp() bool {
	loops := j.exits.restarts >= failuresAllowed*int(max(1, j.Last.GetWanted()))
	return !j.exits.wasUp && (loops || j.isTooLate(j.exits.nextStop))
}

// byChoice ends a wait that only a user can end.
func (j *judgment) byChoice() Verdict {
	if choice := j.Last.GetNeedsChoice(); j.lasted(&j.since.needsChoice, choice != "", choiceDelay) {
		return j.fail(deployments.CodeNeedsChoice, choice)
	}
	return Verdict{}
}

// byStall adds the advice to the progress of a dependency that stays unhealthy. If its health is not required, the wait
// ends at the limit, or when its first task is stopped.
func (j *judgment) byStall() Verdict {
	s, wasStopped := j.Stall, !j.exits.stopped.IsZero()
	if s == nil || j.Last.GetRunning() > 0 || j.Last.GetStarting() == 0 && !wasStopped {
		return Verdict{}
	}
	if (j.lasted(&j.since.starting, true, s.Limit) || wasStopped) && s.Limit > 0 {
		return j.fail(deployments.CodeStalled, s.Advice)
	}
	if wasStopped || j.lasted(&j.since.starting, true, StallTimeout) {
		j.Progress.State += "; " + s.Advice
	}
	return Verdict{}
}

// exits counts the tasks that have ended during a wait. Besides failures, it follows two ways in which a service that
// works with Docker Compose never comes up in a swarm: it is restarted after it has done its work, or stopped before it
// has become healthy.
type exits struct {
	// seen are the IDs of the tasks that were counted, or predate the wait.
	seen []string
	// restarts counts the tasks that exited with code 0. Those in the first observation count as one, because they may
	// have run for long.
	failures, restarts int
	// diagnosis describes the last task that ended in one of the two ways, with the line to add to the files.
	diagnosis string
	// stopped is when a task that was never healthy was last stopped, and nextStop when the next would be; zero if unknown.
	stopped, nextStop time.Time
	// observed is set after the first observation, and wasUp once the service has reached its goal.
	observed, wasUp bool
}

// observe counts the tasks that have ended since the last call, and returns the newest that has failed, or nil. Unless
// the caller began the rollout, those of the first call belong to another deployment.
func (e *exits) observe(p *skepv1.RolloutProgress, began, isUp bool, now time.Time) (last *skepv1.TaskFailure) {
	isFirst := !e.observed
	e.observed, e.wasUp = true, e.wasUp || isUp
	isNew := func(t *skepv1.TaskFailure) bool {
		if slices.Contains(e.seen, t.GetTaskId()) {
			return false
		}
		e.seen = append(slices.Clip(e.seen), t.GetTaskId()) // earlier copies of the watch share the array
		return began || !isFirst
	}
	for _, t := range p.GetFailures() {
		if isNew(t) {
			e.failures, last = e.failures+1, t
		}
	}
	for _, t := range p.GetRestarted() {
		if isNew(t) && (!isFirst || e.restarts == 0) {
			e.restarts, e.diagnosis = e.restarts+1, t.GetText()
		}
	}
	if last.GetNeverHealthy() {
		if !e.stopped.IsZero() {
			e.nextStop = now.Add(now.Sub(e.stopped))
		}
		e.stopped, e.diagnosis = now, last.GetText()
	}
	return last
}
