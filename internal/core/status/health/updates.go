package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// update is the evaluation of a service's update.
type update struct {
	// code is set if the update is a problem. A rolled back update is not: the service runs as before.
	code  string
	text  string
	since time.Time
	// failure is the error of the task that paused the update or rolled it back.
	failure string
	// advice is the next step, if the text does not name one.
	advice string
}

// rolledBackText precedes the cause of a rollback.
const rolledBackText = "the update was rolled back: "

func (v *service) updating() bool { return rollout.Active(v.rollout) }

// judgeUpdate evaluates the update of a service.
func (e *evaluation) judgeUpdate(v *service) {
	r, u := v.rollout, &v.update
	if rollout.State(r) == api.UpdateStatus_UNKNOWN {
		return
	}
	v.UpdateState = strings.ToLower(rollout.State(r).String())
	cause := v.cause()
	u.failure, u.since = cause.GetError(), timeOf(cause.GetAt())
	if t := e.State.Task(cause.GetTaskId()); t != nil && u.failure == "" && ended(t) { // older leaders stored no error
		u.failure, u.since = e.endOf(t), model.StatusTime(t)
	}
	switch {
	case r.GetPaused():
		u.code, u.text = problemcode.UpdatePaused, "the "+rollout.Noun(r)+" is paused: "+cmp.Or(u.failure, cause.GetDetail(), rollout.Message(r))
		if t := e.State.Task(cause.GetTaskId()); workload.RejectedByNode(t) {
			u.advice = rejectionAdvice(e.State.Node(t.GetNodeId()))
		} else if cause.GetNodeOutOfMemory() {
			u.advice = "free memory on the node, then run `skep resume SERVICE`"
		} else if rollout.PausedByFailure(r) {
			u.advice = "deploy a fix" + orRun(cmp.Or(e.rollbackCommand(v), "skep resume SERVICE"))
		} else {
			u.advice = "run `skep resume SERVICE`" + orRun(e.rollbackCommand(v))
		}
	case rollout.Replacing(r):
		e.judgeWaiting(v)
	case cmp.Or(u.failure, cause.GetDetail()) != "":
		u.text = rolledBackText + cmp.Or(u.failure, cause.GetDetail())
	}
}

// rollbackCommand returns the command that undoes the unfinished rollout of a service, or "" if none would.
func (e *evaluation) rollbackCommand(v *service) string {
	req := rollback.Request{Service: v.record}
	if plan, err := rollback.For(e.State, req); err == nil && !plan.IsInadvisable && !rollout.Returns(v.rollout) {
		return "skep rollback SERVICE"
	}
	return rollback.Advise(e.State, req).Command()
}

// orRun continues some advice with a command, which may be "".
func orRun(command string) string {
	if command == "" {
		return ""
	}
	return ", or run `" + command + "`"
}

// rejectionAdvice returns the next step for an update that is paused because a node could not start tasks.
func rejectionAdvice(n *api.Node) string {
	if model.NodeReady(n) && !nodespec.CannotStart(n) {
		return "the node no longer reports that fault: run `skep resume SERVICE`"
	}
	return "the release is not the cause: repair the node, then run `skep resume SERVICE`"
}

// cause returns the failure for which the service's update is paused or was rolled back, or nil.
func (v *service) cause() *skepv1.RolloutCause {
	if rollout.PausedByFailure(v.rollout) {
		return v.rollout.GetCause()
	}
	return v.rollout.GetTrigger()
}

// judgeWaiting evaluates an update in progress.
func (e *evaluation) judgeWaiting(v *service) {
	u, waiting := &v.update, v.rollout.GetWaiting()
	u.text = rollout.Details(v.rollout)
	why, since, task := e.blocked(v)
	if reason.OfTask(task).Has(reason.NodeDown) {
		u.advice = "it continues when a node that is down returns: see `skep nodes`"
	} else if task != nil && volumes.Locate(e.State, task).Undecided == "" { // otherwise the text names the choice
		u.advice = "deploy a fix" + orRun(e.rollbackCommand(v))
	}
	if why == "" && e.lasted(timeOf(waiting.GetSince()), Grace) {
		switch waiting.GetCode() { //nolint:exhaustive // the others are no problem, or the tasks show it
		case skepv1.RolloutWait_CODE_CANARY_QUOTA:
			why, u.advice = waiting.GetText(), "raise the limit"+orRun(e.rollbackCommand(v))
		case skepv1.RolloutWait_CODE_AVAILABILITY, skepv1.RolloutWait_CODE_FAILED_SLOTS:
			why, u.advice = waiting.GetText(), ""
		}
		since = timeOf(waiting.GetSince())
	}
	if why != "" {
		u.code, u.text, u.since = problemcode.UpdateBlocked, "the update cannot proceed: "+why, since
	}
}

// blocked returns why a new task cannot replace one that still serves, since when, and that task; "" if none is blocked.
func (e *evaluation) blocked(v *service) (why string, since time.Time, task *api.Task) {
	for _, s := range v.slots {
		next := e.incoming(v.record, s)
		awaitsReplacement := s.state == serving && next != s.task && wanted(next) && !ended(next)
		if !awaitsReplacement || workload.Moves(next) != "" || !e.current(v.record, next) {
			continue
		}
		if reason.OfTask(next).Has(reason.NoFreeAddress) && e.freesAddress(v, reason.OfTask(next).Subject) {
			continue
		}
		if err := e.errorOf(next); err != "" && e.lasted(model.StatusTime(next), Grace) {
			return err, model.StatusTime(next), next
		}
		if stuck := e.stuck(next); stuck != "" {
			return stuck, model.StatusTime(next), next
		}
	}
	return "", time.Time{}, nil
}

// freesAddress reports whether a task of a service has an address in a network, and can be expected to stop soon.
func (e *evaluation) freesAddress(v *service, network string) bool {
	inNetwork := func(a *api.NetworkAttachment) bool { return model.NameOf(a.GetNetwork()) == network }
	for t := range e.State.TasksByService(v.GetId()) {
		n := e.State.Node(t.GetNodeId())
		overdue := e.lasted(timeOf(t.GetMeta().GetUpdatedAt()), orch.Grace(t)+stuckAfter)
		isStopping := !wanted(t) && !ended(t) && !overdue
		if isStopping && n != nil && !isDown(n) && slices.ContainsFunc(t.GetNetworks(), inNetwork) {
			return true
		}
	}
	return false
}

// isPausedByNode reports whether the update of a service has failed because of a node, and not because of its release.
func (e *evaluation) isPausedByNode(v *service) bool {
	return workload.RejectedByNode(e.State.Task(v.cause().GetTaskId())) || v.cause().GetNodeOutOfMemory()
}

// updateProblems reports the updates that are paused or blocked.
func updateProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, code := range []string{problemcode.UpdatePaused, problemcode.UpdateBlocked} {
		var groups Groups
		for _, v := range e.services {
			isAbandoned := v.rollout.GetAbandoned() && v.code != "" // resuming it would run the failed migration again
			if v.update.code != code || isAbandoned {
				continue
			}
			text := v.update.text
			// the service's own problem already gives the cause
			if v.code != "" && v.update.failure != "" && strings.Contains(v.GetReason(), v.update.failure) {
				text = strings.TrimSuffix(text, ": "+v.update.failure)
			}
			advice := v.update.advice
			if step := e.rotationAdvice(v); step != "" && !e.isPausedByNode(v) {
				advice = step
			}
			if v.failedUpdate() && e.siblingExplains(v, &skepv1.Problem{Code: code, Since: stamp(v.update.since)}) {
				advice = "another service of its stack was down at that time: once that runs, run `skep resume SERVICE`"
			}
			if advice != "" {
				text += "; " + advice
			}
			groups.Add(text, v.GetName(), v.update.since)
		}
		list = append(list, groups.Problems(Type{code, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
			if len(names) == 1 {
				text = strings.ReplaceAll(text, " SERVICE`", " "+names[0]+"`")
			}
			p := &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
			if v := e.serviceNamed(names[0]); v.failedUpdate() && !e.isPausedByNode(v) {
				p.Headline = "the new version fails"
			}
			return p
		})...)
	}
	return list
}
