package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// slotState is the outcome of a slot's tasks.
type slotState int

const (
	serving   slotState = iota
	completed           // its task succeeded and is not restarted
	sleeping            // its task succeeded and runs again after a long restart delay
	starting            // a task is pending or starting, and nothing has failed
	failing             // a task is starting after a failure, or cannot proceed
	gaveUp              // the restart policy allows no further task
)

const (
	// shortLived is the lifetime, excluding the restart delay, below which a crashed task does not end an outage.
	shortLived   = time.Minute
	beingCreated = "tasks are being created"
)

// slot is a series of tasks that replace one another: a replica, or a node in the global modes.
type slot struct {
	tasks []*api.Task // oldest first
	state slotState
	// task is the one that is serving, completed, is starting or ended last. It is nil in a slot without tasks.
	task *api.Task
	// The remaining fields are set for the states starting, failing and gaveUp.
	reason string
	since  time.Time
	exited bool      // whether the reason is that its last task ended by itself
	down   *api.Node // the node whose loss is the cause
	// obstacle is why the replacement of a task on that node does not start, if known.
	obstacle string
}

func created(t *api.Task) time.Time { return timeOf(t.GetMeta().GetCreatedAt()) }

func wanted(t *api.Task) bool { return t.GetDesiredState() <= api.TaskState_COMPLETE }

func ended(t *api.Task) bool { return model.Terminal(t.GetStatus().GetState()) }

func stopping(t *api.Task) bool {
	return !wanted(t) && t.GetStatus().GetState() == api.TaskState_RUNNING
}

func succeeded(t *api.Task) bool { return t.GetStatus().GetState() == api.TaskState_COMPLETE }

func hasFailed(t *api.Task) bool {
	return t.GetStatus().GetState() == api.TaskState_FAILED || t.GetStatus().GetState() == api.TaskState_REJECTED
}

// serves reports whether a task receives traffic. A task that is stopping does not, although it is still running.
func (e *evaluation) serves(t *api.Task) bool { return e.runs(t) && workload.Ready(t) }

// runs reports whether a task is running and is meant to serve, whether or not it is ready.
func (e *evaluation) runs(t *api.Task) bool {
	return wanted(t) && !workload.Inactive(t) && orch.Runs(t, e.State.Node(t.GetNodeId()))
}

func isGlobal(v *api.Service) bool {
	return v.GetSpec().GetGlobal() != nil || v.GetSpec().GetGlobalJob() != nil
}

// current reports whether a task has the spec that its service wants now.
func (e *evaluation) current(v *api.Service, t *api.Task) bool {
	return model.IsJob(v.GetSpec()) || !e.specs.Dirty(v, t, e.State.Node(t.GetNodeId()))
}

// slots groups the tasks of a service, in a stable order. For a job these are the tasks of its latest run. A task
// whose start has been repeated on another node is left out, as if it had never been there.
func (e *evaluation) slots(v *api.Service) []*slot {
	byPlace := func(a, b *api.Task) int { return cmp.Compare(a.GetSlot(), b.GetSlot()) }
	if isGlobal(v) {
		byPlace = func(a, b *api.Task) int { return cmp.Compare(a.GetNodeId(), b.GetNodeId()) }
	}
	var tasks []*api.Task
	for t := range e.State.TasksByService(v.GetId()) {
		isOfOtherRun := model.IsJob(v.GetSpec()) && t.GetJobIteration().GetIndex() != v.GetJobStatus().GetJobIteration().GetIndex()
		if t.GetDesiredState() < api.TaskState_REMOVE && !isOfOtherRun && (!workload.StartIsRetried(t) || wanted(t)) {
			tasks = append(tasks, beforeRetry(t))
		}
	}
	slices.SortFunc(tasks, byPlace)
	var list []*slot
	for i, t := range tasks {
		if i == 0 || byPlace(tasks[i-1], t) != 0 {
			list = append(list, new(slot))
		}
		s := list[len(list)-1]
		s.tasks = append(s.tasks, t)
	}
	for _, s := range list {
		slices.SortFunc(s.tasks, func(a, b *api.Task) int {
			return cmp.Or(created(a).Compare(created(b)), model.StatusTime(a).Compare(model.StatusTime(b)), cmp.Compare(a.GetId(), b.GetId()))
		})
		e.judge(v, s)
	}
	return list
}

// beforeRetry returns a task as pending if its node has rejected it, and its start is about to be repeated.
func beforeRetry(t *api.Task) *api.Task {
	if !workload.StartIsRetried(t) {
		return t
	}
	pending := model.CopyTask(t)
	pending.Status = &api.TaskStatus{
		State: api.TaskState_PENDING, Timestamp: t.GetStatus().GetTimestamp(), Message: "waiting for another attempt on another node",
	}
	return pending
}

// last returns the newest task of a slot that matches, or nil.
func (s *slot) last(match func(*api.Task) bool) *api.Task {
	for _, t := range slices.Backward(s.tasks) {
		if match(t) {
			return t
		}
	}
	return nil
}

// incoming returns the task with which an update replaces that of a slot, or else the newest. An old task that was
// restarted during the update is newer than it.
func (e *evaluation) incoming(v *api.Service, s *slot) *api.Task {
	return cmp.Or(s.last(func(t *api.Task) bool { return wanted(t) && !ended(t) && e.current(v, t) }), s.tasks[len(s.tasks)-1])
}

// runsAgain reports whether a slot's last task to end had finished its work, as that of a migration does.
func (s *slot) runsAgain() bool { return model.Finished(s.last(ended)) }

// byEnd returns a copy of the slot with past tasks ordered by end time, followed by those still wanted. This differs
// from creation order: a task that an update prepared and abandoned is newer than the serving one, but ended first.
func (s *slot) byEnd() *slot {
	var past, present []*api.Task
	for _, t := range s.tasks {
		if wanted(t) && !ended(t) {
			present = append(present, t)
		} else {
			past = append(past, t)
		}
	}
	end := func(t *api.Task) time.Time {
		if ended(t) {
			return model.StatusTime(t)
		}
		return timeOf(t.GetMeta().GetUpdatedAt()) // when the stop was requested
	}
	slices.SortStableFunc(past, func(a, b *api.Task) int { return end(a).Compare(end(b)) })
	return &slot{tasks: append(past, present...)}
}

// judge sets the state of a slot.
func (e *evaluation) judge(v *api.Service, s *slot) {
	newest := s.tasks[len(s.tasks)-1]
	if t := s.last(succeeded); t != nil && (model.IsJob(v.GetSpec()) || t == newest && model.Finished(t)) {
		s.state, s.task = completed, t
		return
	}
	if t := s.last(e.serves); t != nil {
		s.state, s.task = serving, t
		return
	}
	if t := s.last(e.runs); t != nil {
		s.state, s.task, s.reason = failing, t, e.errorOf(t)
		s.since = timeOf(cmp.Or(e.Observed.GetTaskStopped()[t.GetId()], t.GetMeta().GetUpdatedAt()))
		return
	}
	lost := func(t *api.Task) bool { return isDown(e.State.Node(t.GetNodeId())) }
	next := s.last(func(t *api.Task) bool { return wanted(t) && !ended(t) && !lost(t) })
	past := s.byEnd()
	previous := past.last(func(t *api.Task) bool { return ended(t) || lost(t) || stopping(t) })
	policy := newest.GetSpec().GetRestart()
	never := model.RestartCondition(newest.GetSpec()) == api.RestartPolicy_NONE
	// The orchestrator shuts a task down and creates its replacement in one step, so no replacement is coming.
	exhausted := s.last(wanted) == nil && (never || policy.GetMaxAttempts() > 0) && (hasFailed(newest) || succeeded(newest) || !isGlobal(v))
	s.state, s.task, s.since = failing, cmp.Or(next, newest), e.unservedSince(past)
	switch {
	case volumespec.UsedFormerMount(newest) && e.current(v, newest):
		s.state, s.reason = gaveUp, e.endOf(newest)
	case s.last(wanted) == nil && workload.RunsToCompletion(v.GetSpec()) && rollout.CurrentOf(e.State, v).GetAbandoned():
		s.state, s.reason = gaveUp, e.endOf(newest)+"; "+e.abandonedText(v)
	case (exhausted || never && hasFailed(newest)) && e.current(v, newest):
		s.state, s.reason = gaveUp, e.endOf(newest)+"; the restart policy allows no further attempt"
	case previous != nil && lost(previous):
		s.down = e.State.Node(previous.GetNodeId())
		s.reason = "node " + model.NodeName(s.down) + " is down"
		s.obstacle = e.errorOf(next)
		if s.obstacle != "" {
			s.reason += "; " + s.obstacle
		}
	case e.errorOf(next) != "":
		s.reason = e.errorOf(next)
	case previous != nil && succeeded(previous) && policy.GetDelay().AsDuration() >= model.PeriodicDelay:
		s.state = sleeping
	case previous != nil && (hasFailed(previous) || succeeded(previous) && !model.Finished(previous)) &&
		e.current(v, previous):
		s.reason, s.exited = e.endOf(previous), true
	case next == nil:
		s.state, s.reason = starting, beingCreated
	default:
		s.state, s.reason = starting, e.progress(s, next)
		if stuck := e.stuck(next); stuck != "" {
			s.state, s.reason = failing, stuck
		}
	}
}

// progress describes a task that is pending or starting.
func (e *evaluation) progress(s *slot, next *api.Task) string {
	old := s.last(stopping)
	if next.GetDesiredState() != api.TaskState_READY || old == nil {
		return cmp.Or(e.messageOf(next), model.StateName(next.GetStatus().GetState()))
	}
	if n := e.delaysStop(old); n != nil {
		return "waiting for the previous task to stop, because node " + model.NodeName(n) + " may still route to it and does not respond"
	}
	return "waiting for the previous task to stop"
}

// delaysStop returns a node that has not confirmed that it no longer routes to a stopping task, or nil. A task does not
// wait for nodes that were down before it was told to stop.
func (e *evaluation) delaysStop(t *api.Task) *api.Node {
	told := timeOf(t.GetMeta().GetUpdatedAt())
	if len(t.GetNetworks()) == 0 || !e.lasted(told, time.Second) {
		return nil
	}
	for _, n := range e.unready() {
		if n.GetId() != t.GetNodeId() && (!isDown(n) || e.nodeSince(n).After(told)) {
			return n
		}
	}
	return nil
}

// stuck describes a task that should start but has made no progress for a long time, and returns "" for any other.
// An image pull that is progressing updates the task's status, so it does not count as stuck.
func (e *evaluation) stuck(t *api.Task) string {
	state := t.GetStatus().GetState()
	if state >= api.TaskState_RUNNING || state == api.TaskState_READY && t.GetDesiredState() == api.TaskState_READY {
		return ""
	}
	limit := stuckAfter + t.GetSpec().GetContainer().GetHealthcheck().GetStartPeriod().AsDuration()
	if !e.lasted(later(model.StatusTime(t), timeOf(t.GetMeta().GetUpdatedAt())), limit) {
		return ""
	}
	text := fmt.Sprintf("a task has been in the state %s for more than %s", model.StateName(state), limit)
	if _, probe, ok := strings.Cut(e.messageOf(t), workload.NotReady); ok {
		text += ": " + workload.NotReady + probe
	}
	return text
}

// unservedSince returns when a slot stopped serving, which may be before its task history begins. Tasks that failed
// soon after they started do not interrupt an outage.
func (e *evaluation) unservedSince(s *slot) time.Time {
	var since time.Time
	for i, t := range slices.Backward(s.tasks) {
		node, stopped := e.State.Node(t.GetNodeId()), timeOf(e.Observed.GetTaskStopped()[t.GetId()])
		running := t.GetStatus().GetState() == api.TaskState_RUNNING
		switch {
		case workload.Inactive(t): // it does not serve
			continue
		case running && isDown(node):
			return model.Earlier(stopped, e.nodeSince(node))
		case running:
			return cmp.Or(stopped, timeOf(t.GetMeta().GetUpdatedAt()))
		case !ended(t), e.neverServed(t, s.tasks[:i]):
			since = created(t)
			continue
		case model.Finished(t) && !since.IsZero(): // no task was wanted until the next one
			return since
		}
		since = cmp.Or(stopped, model.StatusTime(t))
		brief := since.Sub(created(t)) < shortLived+delayBefore(t)
		if t.GetStatus().GetState() != api.TaskState_REJECTED && (!brief || !workload.Crashed(t) || !s.crashedBefore(t)) {
			return since
		}
	}
	return model.Earlier(since, workload.FailuresBefore(s.tasks[0]).Since)
}

// neverServed reports whether a task is known to have been shut down before it served: it had no node, or the leader saw
// an earlier task stop serving, but not this one.
func (e *evaluation) neverServed(t *api.Task, earlier []*api.Task) bool {
	served := func(t *api.Task) bool { return e.Observed.GetTaskStopped()[t.GetId()] != nil }
	return t.GetStatus().GetState() == api.TaskState_SHUTDOWN && !served(t) && (t.GetNodeId() == "" || slices.ContainsFunc(earlier, served))
}

// crashedBefore reports whether the task before t in its slot ended by a fault too.
func (s *slot) crashedBefore(t *api.Task) bool {
	i := slices.Index(s.tasks, t)
	if i == 0 {
		return !workload.FailuresBefore(t).Since.IsZero()
	}
	return hasFailed(s.tasks[i-1]) || workload.Crashed(s.tasks[i-1])
}
