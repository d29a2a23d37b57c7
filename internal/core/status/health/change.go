package health

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// A revision is no longer suspected once it has worked for this long. Placement fails at once or not at all.
const (
	provenRunning = 15 * time.Minute
	provenPlaced  = time.Minute
)

// changeBehind returns the change that plausibly caused a problem, or nil. If the problem names several services, each
// must have one; that of the first is returned.
func (e *evaluation) changeBehind(p *skepv1.Problem) *skepv1.ProblemChange {
	if p.GetKind() != OfServices {
		return nil
	}
	var change *skepv1.ProblemChange
	for _, name := range slices.Backward(p.GetNames()[:min(len(p.GetNames()), MaxNamed)]) {
		v := e.serviceNamed(name)
		if v == nil {
			return nil
		}
		change = e.suspect(v, p)
		if change == nil || e.siblingExplains(v, p) {
			return nil
		}
	}
	return change
}

// serviceNamed returns the service with a name, or nil.
func (e *evaluation) serviceNamed(name string) *service {
	i, found := slices.BinarySearchFunc(e.services, name, func(v *service, name string) int { return strings.Compare(v.GetName(), name) })
	if !found {
		return nil
	}
	return e.services[i]
}

// suspect returns the revision of a service that plausibly caused a problem, or nil.
func (e *evaluation) suspect(v *service, p *skepv1.Problem) *skepv1.ProblemChange {
	affected := e.affected(v, p.GetCode())
	if v.down != nil || len(affected) == 0 || slices.ContainsFunc(affected, func(t *api.Task) bool {
		return !e.current(v.record, t) || e.nodeExplains(t)
	}) {
		return nil
	}
	list := history.Of(e.State, v.GetId())
	current := history.Current(v.record, list)
	if current < 0 {
		return nil
	}
	list = list[current:]
	canCause, proven := causesOf(affected[0], p.GetCode())
	changes := func(from, to int) []specdiff.SpecChange {
		all := history.ChangesWithConfigs(e.State, list[from].Spec, list[to].Spec)
		return slices.DeleteFunc(all, func(c specdiff.SpecChange) bool { return !canCause(c) })
	}
	differ := func(from, to int) bool {
		hasNewValues := len(history.DeployedValues(e.State, list[from].Spec, list[to].Spec)) > 0
		return len(changes(from, to)) > 0 || hasNewValues && canCause(specdiff.SpecChange{What: "secrets"})
	}
	suspect := 0
	for suspect+1 < len(list) && !differ(suspect+1, suspect) {
		suspect++
	}
	good := suspect + 1 // the last revision that worked before
	for good < len(list) && (list[good].Incomplete || list[good].Unstable) {
		good++
	}
	if good >= len(list) || !differ(good, 0) { // the service never ran, or is back at what did
		return nil
	}
	since, began := timeOf(p.GetSince()), timeOf(list[good-1].At)
	isOlderThanChange := since.Before(began.Add(-time.Second)) && !v.failedUpdate() || e.failedBefore(v, began)
	isOfUpdate := v.failedUpdate() || p.GetCode() == problemcode.UpdateBlocked
	if isOlderThanChange || !isOfUpdate && since.Sub(v.appliedAt(list[suspect])) > proven {
		return nil
	}
	r := list[suspect]
	if !v.failedUpdate() && e.hasMigratedBetween(r, since) {
		return nil
	}
	advice := rollback.Advise(e.State, rollback.Request{Service: v.record, Revision: r.Number})
	change := &skepv1.ProblemChange{
		Service: v.GetName(), Revision: r.Number, Time: r.At, Who: deployments.AuthorOf(e.State, r), Message: r.Message,
		RollbackTo: advice.Revision, RollbackSecrets: advice.Secrets,
	}
	for _, c := range changes(suspect+1, suspect) {
		change.Changes = append(change.Changes, history.Summary(c))
	}
	for _, name := range history.NewValues(list[suspect+1].Spec, r.Spec) {
		change.Changes = append(change.Changes, "secret "+name+" changed")
	}
	return change
}

// hasMigratedBetween reports whether a later deployment has run a job after a revision of a service, and before a time.
// A migration that damages the data makes the release before it fail.
func (e *evaluation) hasMigratedBetween(r history.Revision, at time.Time) bool {
	for service := range e.State.ServicesOfStack(stackname.FromLabel(r.Spec.GetAnnotations())) {
		if !workload.RunsToCompletion(service.GetSpec()) || workload.HasRuns(service.GetSpec()) {
			continue
		}
		isBetween := func(run history.Revision) bool {
			return run.StackNumber() > r.StackNumber() && timeOf(run.At).Before(at)
		}
		if slices.ContainsFunc(history.Of(e.State, service.GetId()), isBetween) {
			return true
		}
	}
	return false
}

// affected returns the tasks that show a problem of a service; none if no revision can cause that type of problem.
func (e *evaluation) affected(v *service, code string) []*api.Task {
	var tasks []*api.Task
	faults := map[string]skepv1.TaskFault_Kind{
		problemcode.HealthCheckFailing: skepv1.TaskFault_KIND_HEALTH_CHECK, problemcode.ProcessOutOfMemory: skepv1.TaskFault_KIND_OUT_OF_MEMORY,
		problemcode.RoutePortClosed: skepv1.TaskFault_KIND_NOT_LISTENING,
	}
	switch kind, reported := faults[code]; {
	case reported:
		for t, f := range e.taskFaults() {
			if t.GetServiceId() == v.GetId() && f.GetKind() == kind && !f.GetNodeOutOfMemory() {
				tasks = append(tasks, t)
			}
		}
	case code == problemcode.UpdatePaused && v.failedUpdate():
		tasks = append(tasks, e.culprit(v))
	case code == problemcode.RouteFailing:
		for _, s := range v.slots {
			if s.state == serving && e.current(v.record, s.task) {
				tasks = append(tasks, s.task)
			}
		}
	case code == problemcode.UpdateBlocked:
		for _, s := range v.slots {
			if next := e.incoming(v.record, s); s.state == serving && next != s.task && wanted(next) && !ended(next) {
				tasks = append(tasks, next)
			}
		}
	case code == v.code && v.runs == nil:
		for _, s := range v.slots {
			switch last := s.last(ended); {
			case s.state < failing && e.crashLoop(v.record, s) == nil:
			case s.task.GetStatus().GetErr() == "" && last != nil && (hasFailed(last) || workload.Crashed(last)) && e.current(v.record, last):
				tasks = append(tasks, last)
			default:
				tasks = append(tasks, s.task)
			}
		}
	}
	return tasks
}

// culprit returns the task that paused a service's update. If the task history no longer has it, it returns what the
// rollout has recorded of it.
func (e *evaluation) culprit(v *service) *api.Task {
	if t := e.State.Task(v.cause().GetTaskId()); t != nil {
		return t
	}
	status := &api.TaskStatus{State: api.TaskState_FAILED, Err: v.cause().GetError()}
	if v.cause().GetNodeOutOfMemory() {
		reason.SetError(status, status.GetErr(), reason.New(reason.OutOfMemory, reason.NodeOutOfMemory))
	}
	return &api.Task{SpecVersion: v.record.GetSpecVersion(), Status: status}
}

// causesOf returns which changes can cause the problem of a task, and for how long a revision stays suspect.
func causesOf(t *api.Task, code string) (canCause func(specdiff.SpecChange) bool, proven time.Duration) {
	among := func(c specdiff.SpecChange, prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(c.What, prefix) })
	}
	switch status := t.GetStatus(); {
	case status.GetState() <= api.TaskState_PENDING:
		return func(c specdiff.SpecChange) bool {
			if c.What == "replicas" {
				from, _ := strconv.Atoi(c.From) // zero is not stored
				to, _ := strconv.Atoi(c.To)
				return to > from
			}
			return among(c, "placement ", "reserved ", "resources reservations", "ports", "volumes", "networks",
				"label "+workload.WithLabel, "label "+workload.ApartLabel)
		}, provenPlaced
	case status.GetState() == api.TaskState_REJECTED && reason.OfTask(t).Has(reason.ImageUnavailable):
		return func(c specdiff.SpecChange) bool { return c.What == "image" }, provenRunning
	default:
		return func(c specdiff.SpecChange) bool {
			if key, ok := strings.CutPrefix(c.What, "label "); ok {
				return slices.Contains(containeropt.AllOptionLabels(), key) || key == containeropt.NoDefaultLabel ||
					(code == problemcode.RoutePortClosed || status.GetState() == api.TaskState_STARTING) && strings.HasPrefix(key, routes.Label)
			}
			if c.What == "restart condition" {
				return status.GetState() == api.TaskState_COMPLETE
			}
			return !among(c, "replicas", "update ", "rollback ", "placement ", "reserved ", "restart ", "ports", "force update",
				"container label ", "stop ")
		}, provenRunning
	}
}

// failedUpdate reports whether the update of a service was paused by a failure, as opposed to by a user.
func (v *service) failedUpdate() bool {
	return rollout.PausedByFailure(v.rollout) && !rollout.IsRollback(v.rollout)
}

// appliedAt returns when a revision had reached all tasks, or when it was made if that is not known.
func (v *service) appliedAt(r history.Revision) time.Time {
	return later(timeOf(r.At), timeOf(v.rollout.GetReplaced()))
}

// failedBefore reports whether tasks of a service were already failing shortly before a time. Those of a bad release do
// not count: they say nothing about the release that follows it.
func (e *evaluation) failedBefore(v *service, at time.Time) bool {
	for t := range e.State.TasksByService(v.GetId()) {
		ago := at.Sub(model.StatusTime(t))
		isFailure := workload.Crashed(t) || t.GetStatus().GetState() == api.TaskState_REJECTED
		if isFailure && ago > 0 && ago < shortLived+delayBefore(t) && !e.isOfBadRelease(t) {
			return true
		}
	}
	return false
}

// isOfBadRelease reports whether a task was created under a revision that has failed, was unstable, or was rolled back.
func (e *evaluation) isOfBadRelease(t *api.Task) bool {
	var list []history.StackRevision
	for _, r := range history.Of(e.State, t.GetServiceId()) {
		list = append(list, r.AsStack())
	}
	at := slices.IndexFunc(list, func(r history.StackRevision) bool { return !timeOf(r.At).After(created(t)) })
	return at >= 0 && !history.IsAdvisable(list, at)
}
