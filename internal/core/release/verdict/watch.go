package verdict

import (
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Goal is what a service is to reach.
type Goal int

const (
	// Success is that of the rollout.
	Success Goal = iota
	// Replicas is the wanted number of tasks, of any revision.
	Replicas
	// Started is the state of a dependency that has its tasks. It does not include the monitor period of a new service.
	Started
	// Completed is the state of a dependency whose tasks have succeeded.
	Completed
)

// Subject is what the caller knows about the rollout that it waits for.
type Subject struct {
	Goal Goal
	// Changed is set if the caller gave the service a new spec, and Begun if that has begun the rollout.
	Changed, Begun bool
	// Stall is nil unless services that do not exist yet wait for this one.
	Stall *Stall
}

// Watch is what is known so far about one service. It begins with only its Subject.
type Watch struct {
	Subject

	// Last is the last observation, and Progress and Verdict follow from it.
	Last     *skepv1.RolloutProgress
	Progress Progress
	Verdict  Verdict

	exits exits
	// since has the beginning of each condition that holds.
	since struct{ up, canariesReady, unschedulable, needsChoice, starting time.Time }
	// sawUnfinished is set once the rollout was seen without its verdict, and sawOutage once the managers did not respond.
	sawUnfinished, sawOutage bool
	// isStale is set from an outage until the next observation.
	isStale bool
}

// Line returns the progress of the service. Only the error that ends the wait quotes the log.
func (w Watch) Line() string {
	w.Progress.State = lifecycle.WithoutLog(w.Progress.State)
	if !w.Verdict.IsMissed() {
		return w.Progress.String()
	}
	first, _, _ := strings.Cut(w.Verdict.Reason(), "\n")
	return w.Progress.String() + ": " + lifecycle.WithoutLog(first)
}

// AfterOutage returns a watch after the managers did not respond. They may not know yet what became of the tasks
// meanwhile, so the time for which those have run starts again.
func AfterOutage(w Watch) Watch {
	w.sawOutage, w.isStale, w.Verdict = true, true, Verdict{}
	w.startOver()
	return w
}

func (w *Watch) startOver() { w.since.up, w.since.canariesReady = time.Time{}, time.Time{} }

// Judge returns a watch after another observation, and leaves its arguments as they are. deadline is that of the wait, or
// zero. A goal that was reached can be lost again.
func Judge(w Watch, p *skepv1.RolloutProgress, deadline, now time.Time) Watch {
	w.Last, w.Progress, w.isStale = p, progressOf(p, w.Goal), false
	j := judgment{Watch: w, deadline: deadline, now: now}
	v := j.decide()
	j.Verdict = v
	return j.Watch
}

// judgment is one call of Judge. Its Verdict is still the previous one.
type judgment struct {
	Watch

	deadline, now time.Time
}

func (j *judgment) decide() Verdict {
	p := j.Last
	if p.GetScheduled() {
		return Verdict{State: deployments.Deployed}
	}
	if j.Goal != Replicas {
		if v, isFinal := j.byRollout(); isFinal {
			return v
		}
	}
	if v := j.byTasks(); v.IsMissed() {
		return v
	}
	switch {
	case j.Progress.Running != j.Progress.Want, j.Goal != Replicas && rollout.Replacing(p.GetRollout()):
		if j.Progress.State == "" && p.GetUnrouted() > 0 {
			j.Progress.State = awaitingRoutes
		}
	case p.GetUnresponsiveNode() != "":
		j.Progress.State = "waiting for node " + p.GetUnresponsiveNode() + " to reconnect"
	default:
		return j.finish(j.stayedUp())
	}
	j.startOver()
	return Verdict{}
}

// stayedUp reports whether a service that has all its tasks has had them for long enough.
func (j *judgment) stayedUp() bool {
	isMonitored := j.lasted(&j.since.up, true, j.Last.GetMonitor().AsDuration())
	switch {
	case j.Goal == Started, j.Goal == Completed, j.Progress.Want == 0:
		return true
	case j.Goal == Success && !rollout.Finished(j.Last.GetRollout()):
		return false
	case j.Goal == Success && j.Last.GetStayedUp() && !j.Changed && !j.sawOutage:
		return true
	default: // no rollout monitors its tasks, as after scaling
		return j.Progress.Verb == "complete" || isMonitored
	}
}

// finish ends the wait if the service has reached its goal, once its surplus tasks have stopped and the nodes route to
// the others.
func (j *judgment) finish(isReached bool) Verdict {
	switch stopping := int(j.Last.GetStopping()); {
	case stopping > 0:
		j.Progress.State = "stopping " + phrase.Plural(stopping, "task")
		return Verdict{}
	case !isReached:
		j.Progress.State = "staying up"
		return Verdict{}
	case j.Last.GetUnrouted() > 0:
		j.Progress.State = awaitingRoutes
		return Verdict{}
	case j.Progress.Running == j.Progress.Want:
		j.Progress.State = "converged"
	default:
		j.Progress.State = "the update succeeded"
	}
	return Verdict{State: deployments.Deployed}
}

// lasted notes in since whether a condition holds, and reports whether it has done so for a duration.
func (j *judgment) lasted(since *time.Time, holds bool, d time.Duration) bool {
	if !holds {
		*since = time.Time{}
	} else if since.IsZero() {
		*since = j.now
	}
	return holds && j.now.Sub(*since) >= d
}

// fail returns a failure of the service.
func (j *judgment) fail(code deployments.Code, arguments ...string) Verdict {
	return Verdict{State: deployments.Failed}.With(deployments.NewFailure(code, j.Progress.Name, arguments...))
}

// failFor is fail for the end of a task.
func (j *judgment) failFor(t *skepv1.TaskFailure, code deployments.Code) Verdict {
	v := j.fail(code, t.GetText())
	v.Failures[0].NodeOutOfMemory = t.GetNodeOutOfMemory()
	return v
}
