package health

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// maxFailures bounds the failed tasks in the progress of a service.
const maxFailures = 16

// ProgressOf returns the progress of a service towards its current spec, with its current rollout.
func ProgressOf(state *store.Snapshot, record *api.Service, now time.Time) *skepv1.RolloutProgress {
	e := newEvaluation(Input{State: state}, now)
	v, spec := e.service(record), record.GetSpec()
	canary, _ := workload.CanaryOf(spec.GetAnnotations())
	r := &skepv1.RolloutProgress{
		ServiceName: v.GetName(), Rollout: v.rollout, Wanted: uint32(min(v.total, math.MaxUint32)),
		Job: model.IsJob(spec), Scheduled: workload.Scheduled(spec), PromoteAfter: durationpb.New(canary.Promote),
		Monitor:         durationpb.New(cmp.Or(spec.GetUpdate().GetMonitor().AsDuration(), model.DefaultUpdateMonitor)),
		IgnoresFailures: spec.GetUpdate().GetFailureAction() == api.UpdateConfig_CONTINUE,
		Warnings:        v.addressWarnings(),
	}
	for _, kept := range v.rollout.GetKept() {
		r.RollbackWarnings = append(r.RollbackWarnings, deployments.KeptText(kept))
	}
	r.Killed = v.killedNote(func(t *api.Task) bool { return !e.current(record, t) })
	r.StayedUp = v.stayedUp(now.Add(-r.GetMonitor().AsDuration()))
	if v.code == problemcode.CrashLoop { // its tasks may outlast the monitor period
		r.Warnings = append(r.Warnings, v.GetReason())
	}
	var exits []*api.Task
	var slowest *api.Task
	var slowestSlot *slot
	for _, s := range slices.Concat(v.slots, v.surplus) {
		exits = append(exits, e.countTasks(record, s, r)...)
		if n := state.Node(s.task.GetNodeId()); s.state == serving {
			r.Serving++
			if n.GetStatus().GetState() != api.NodeStatus_READY {
				r.UnresponsiveNode = model.NodeName(n)
			}
		}
		current := e.current(record, s.task)
		switch next := e.incoming(record, s); {
		case current && s.state == serving:
			r.Running++
		case current && (s.state == completed || s.state == sleeping):
			r.Completed++
		case s.state == gaveUp && hasFailed(s.task):
			r.GaveUp = failureOf(s.task)
		case wanted(next) && next.GetStatus().GetState() < api.TaskState_RUNNING && e.current(record, next):
			status := next.GetStatus()
			if status.GetState() == api.TaskState_STARTING {
				r.Starting++
			}
			if status.GetState() == api.TaskState_PENDING && status.GetErr() != "" {
				r.Unschedulable, r.InsufficientResources = status.GetErr(), reason.OfTask(next).Has(reason.InsufficientResources)
			}
			// Among tasks in the same state, one with an error is preferred.
			if slowest == nil || cmp.Or(cmp.Compare(status.GetState(), slowest.GetStatus().GetState()),
				cmp.Compare(slowest.GetStatus().GetErr(), status.GetErr())) < 0 {
				slowest, slowestSlot = next, s
			}
		}
	}
	if slowest != nil {
		r.Waiting = model.StateName(slowest.GetStatus().GetState())
		isPrepared := slowest.GetStatus().GetState() == api.TaskState_READY && slowest.GetDesiredState() == api.TaskState_READY
		if err := slowest.GetStatus().GetErr(); err != "" {
			r.Waiting += ": " + err
		} else if message := slowest.GetStatus().GetMessage(); strings.HasPrefix(message, r.Waiting+": ") { // image pull progress
			r.Waiting = message
		} else if old := slowestSlot.last(stopping); old != nil && (e.delaysStop(old) != nil || isPrepared) {
			r.Waiting = e.progress(slowestSlot, slowest)
		}
	}
	for t := range state.TasksByService(record.GetId()) {
		started := t.GetStatus().GetState() >= api.TaskState_STARTING && !ended(t)
		if started && t.GetDesiredState() == api.TaskState_REMOVE && !isDown(state.Node(t.GetNodeId())) {
			r.Stopping++
		}
		isOld := t.GetDesiredState() == api.TaskState_REMOVE || !e.current(record, t)
		if isOld && stopping(t) && !isDown(state.Node(t.GetNodeId())) {
			r.AwaitsStop = r.GetAwaitsStop() || now.Sub(timeOf(t.GetMeta().GetUpdatedAt())) < orch.Grace(t)+orch.StopTimeout
		}
	}
	slices.SortStableFunc(exits, func(a, b *api.Task) int { return created(a).Compare(created(b)) })
	r.Failures, r.Restarted = lastFailures(exits, hasFailed), lastFailures(exits, succeeded)
	return r
}

// stayedUp reports whether a service is healthy, and its tasks have had their status since a time.
func (v *service) stayedUp(since time.Time) bool {
	return v.GetHealth() == Healthy && !slices.ContainsFunc(v.slots, func(s *slot) bool { return model.StatusTime(s.task).After(since) })
}

// lastFailures describes the last maxFailures tasks that match.
func lastFailures(tasks []*api.Task, match func(*api.Task) bool) (list []*skepv1.TaskFailure) {
	for _, t := range slices.Backward(tasks) {
		if match(t) && len(list) < maxFailures {
			list = append(list, failureOf(t))
		}
	}
	slices.Reverse(list)
	return list
}

func failureOf(t *api.Task) *skepv1.TaskFailure {
	if succeeded(t) {
		return &skepv1.TaskFailure{TaskId: t.GetId(), Text: model.EndOf(t)}
	}
	status := t.GetStatus()
	return &skepv1.TaskFailure{
		TaskId: t.GetId(), Permanent: volumespec.UsedFormerMount(t), NeverHealthy: reason.OfTask(t).Has(reason.NeverHealthy),
		NodeOutOfMemory: reason.OfTask(t).Has(reason.NodeOutOfMemory),
		Text:            "task " + model.StateName(status.GetState()) + ": " + cmp.Or(status.GetErr(), status.GetMessage()),
	}
}

// countTasks adds the outcomes of a slot's tasks to r, and returns those that failed or should have kept running. A task
// that ended before another spec took its slot belongs to an earlier release, even if the service has returned to the
// same spec.
func (e *evaluation) countTasks(v *api.Service, s *slot, r *skepv1.RolloutProgress) (exits []*api.Task) {
	earlier, success := false, false
	for _, t := range slices.Backward(s.tasks) {
		current := e.current(v, t)
		switch earlier = earlier || !current; {
		case !current && e.serves(t):
			r.Old++
		case earlier:
		case hasFailed(t):
			exits = append(exits, t)
		case model.RestartsAfterSuccess(t):
			exits, success = append(exits, t), true
		case succeeded(t):
			success = true
		}
	}
	if success {
		r.Succeeded++
	}
	return exits
}
