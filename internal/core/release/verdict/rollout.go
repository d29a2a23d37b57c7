package verdict

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// maxCanaryWatch bounds the monitor period for which a wait watches ready canaries. They are watched until their
// promotion anyway.
const maxCanaryWatch = 10 * time.Second

// byRollout judges the rollout itself. isFinal is false if the verdict depends on the service's tasks.
func (j *judgment) byRollout() (v Verdict, isFinal bool) {
	p := j.Last
	r, next := p.GetRollout(), p.GetNext()
	j.sawUnfinished = j.sawUnfinished || !rollout.Finished(r)
	switch phase := r.GetPhase(); {
	case phase > rollout.Succeeded && next.GetKind() == rollout.AutomaticRollback:
		return j.byRollback(next), true
	case phase > rollout.Succeeded:
		v = j.fail(deployments.CodeReplaced)
		v.State = deployments.Replaced
		return v, true
	case r.GetPaused():
		return j.byPause(r), true
	case rollout.HasCanaries(r) && p.GetWanted() > 0:
		return j.byCanaries(), true
	case r.GetWaiting().GetCode() == skepv1.RolloutWait_CODE_NO_TASKS && p.GetWanted() == 0,
		phase == rollout.Succeeded && j.Goal == Success && (j.sawUnfinished || next != nil || j.Begun):
		return j.finish(true), true
	case r.GetWaiting() != nil && j.Progress.State == "":
		j.Progress.State = r.GetWaiting().GetText()
	}
	return v, false
}

// byRollback waits for the end of an automatic rollback, and then reports its cause and its warnings.
func (j *judgment) byRollback(r *skepv1.Rollout) (v Verdict) {
	switch {
	case r.GetPaused() && !rollout.Finished(r):
		v = j.byPause(r)
	case rollout.Replacing(r):
		j.Progress.State = "rolling back"
		return v
	default:
		v = j.fail(deployments.CodeRolledBack, withCause(rollout.Message(r), r.GetTrigger()))
	}
	for _, text := range j.Last.GetRollbackWarnings() {
		v = v.With(deployments.NewFailure(deployments.CodeSettingKept, j.Progress.Name, text))
	}
	return v
}

func (j *judgment) byPause(r *skepv1.Rollout) Verdict {
	text, state := rollout.Message(r), deployments.Failed
	switch c := r.GetCause(); {
	case rollout.IsRollback(r):
	case !rollout.PausedByFailure(r):
		state = deployments.Stopped
	case c.GetCode() == skepv1.RolloutCause_CODE_TASK_FAILED:
		text = "failure or early termination of task " + c.GetTaskId()
	case c.GetCode() == skepv1.RolloutCause_CODE_ROUTE_FAILED:
		text = c.GetDetail()
	}
	v := j.fail(deployments.CodePaused, rollout.Noun(r), withCause(text, r.GetCause()))
	v.State, v.Failures[0].NodeOutOfMemory = state, r.GetCause().GetNodeOutOfMemory()
	return v
}

// withCause adds the error of the task that failed to the message of a rollout, if its cause does not quote it.
func withCause(message string, c *skepv1.RolloutCause) string {
	if c.GetError() == "" || c.GetCode() == skepv1.RolloutCause_CODE_CANNOT_START || c.GetCode() == skepv1.RolloutCause_CODE_CANARY_FAILED {
		return message
	}
	return message + "; last failure: " + c.GetError()
}

// byCanaries ends the wait once a service's canaries have been ready for the monitor period, unless their promotion
// comes in time to see the outcome.
func (j *judgment) byCanaries() Verdict {
	p := j.Last
	j.Progress.State = rollout.Details(p.GetRollout())
	areReady, after := rollout.Promotable(p.GetRollout()), p.GetPromoteAfter().AsDuration()
	if !areReady {
		j.startOver()
	}
	areMonitored := j.lasted(&j.since.canariesReady, areReady, min(p.GetMonitor().AsDuration(), maxCanaryWatch))
	isLate := after == 0 || j.isTooLate(j.since.canariesReady.Add(after+time.Minute))
	if v := j.byChoice(); v.IsMissed() || !areMonitored || !isLate || p.GetUnrouted() > 0 {
		return v
	}
	j.Progress.State += fmt.Sprintf("; run `skep promote %s` or `skep rollback %[1]s`", p.GetServiceName())
	return Verdict{State: deployments.Deployed}
}

// isTooLate reports whether a time is after the deadline.
func (j *judgment) isTooLate(t time.Time) bool { return !j.deadline.IsZero() && t.After(j.deadline) }
