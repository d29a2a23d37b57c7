package fakeswarm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// RolloutProgress derives the progress of a service from its update status and its tasks. The rollout has no ID.
func RolloutProgress(s swarm.Service, tasks []swarm.Task) *skepv1.RolloutProgress {
	p := &skepv1.RolloutProgress{
		ServiceName: s.Spec.Name, Rollout: rollout.FromStatus(nil), Monitor: durationpb.New(model.DefaultUpdateMonitor),
		Job: s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil,
	}
	p.Scheduled = p.GetJob() && s.Spec.Labels[workload.ScheduleLabel] != ""
	if u := s.UpdateStatus; u != nil {
		state := api.UpdateStatus_UpdateState(api.UpdateStatus_UpdateState_value[strings.ToUpper(string(u.State))])
		p.Rollout = rollout.FromStatus(&api.UpdateStatus{State: state, Message: u.Message})
	}
	if u := s.Spec.UpdateConfig; u != nil {
		p.Monitor = durationpb.New(cmp.Or(u.Monitor, model.DefaultUpdateMonitor))
		p.IgnoresFailures = u.FailureAction == swarm.UpdateFailureActionContinue
	}
	canary, _ := workload.CanaryOf(&api.Annotations{Labels: s.Spec.Labels})
	p.PromoteAfter = durationpb.New(canary.Promote)
	slots := countSlots(p, s.Spec, tasks)
	p.Serving, p.Wanted = p.GetRunning(), wanted(s.Spec.Mode, slots)
	return p
}

// wanted returns the number of tasks that are to run or complete. slots is the number of those that have one.
func wanted(mode swarm.ServiceMode, slots uint32) uint32 {
	one := uint64(1)
	switch {
	case mode.Replicated != nil:
		return uint32(*cmp.Or(mode.Replicated.Replicas, &one))
	case mode.ReplicatedJob != nil:
		return uint32(*cmp.Or(mode.ReplicatedJob.TotalCompletions, mode.ReplicatedJob.MaxConcurrent, &one))
	default:
		return max(slots, 1) // the tasks of a new service may not exist yet
	}
}

// countSlots counts the newest task of each slot, and returns the number of slots that are meant to have a task.
func countSlots(p *skepv1.RolloutProgress, spec swarm.ServiceSpec, tasks []swarm.Task) (slots uint32) {
	policy := cmp.Or(spec.TaskTemplate.RestartPolicy, new(swarm.RestartPolicy))
	never := policy.Condition == swarm.RestartPolicyConditionNone
	finishes := p.GetJob() || never || policy.Condition == swarm.RestartPolicyConditionOnFailure
	type place struct {
		slot int
		node string
	}
	seen, succeeded := map[place]bool{}, map[place]bool{}
	for _, t := range slices.Backward(slices.SortedStableFunc(slices.Values(tasks), func(a, b swarm.Task) int {
		return a.CreatedAt.Compare(b.CreatedAt)
	})) {
		at, state := place{slot: t.Slot}, t.Status.State
		if spec.Mode.Global != nil || spec.Mode.GlobalJob != nil {
			at = place{node: t.NodeID}
		}
		failure := &skepv1.TaskFailure{TaskId: t.ID, Text: "task " + string(state) + ": " + cmp.Or(t.Status.Err, t.Status.Message)}
		failed, shutDown := state == swarm.TaskStateFailed || state == swarm.TaskStateRejected, t.DesiredState == swarm.TaskStateShutdown
		switch {
		case t.DesiredState == swarm.TaskStateRemove:
			if state == swarm.TaskStateRunning {
				p.Stopping++
			}
			continue
		case failed:
			p.Failures = slices.Insert(p.GetFailures(), 0, failure)
		case state == swarm.TaskStateComplete:
			succeeded[at] = true
		case shutDown:
			continue
		}
		if seen[at] {
			continue
		}
		seen[at] = true
		switch {
		case state == swarm.TaskStateRunning:
			p.Running++
		case state == swarm.TaskStateComplete && finishes:
			p.Completed++
		case failed && (never || shutDown && policy.MaxAttempts != nil && *policy.MaxAttempts > 0):
			p.GaveUp = failure
		case failed, state == swarm.TaskStateComplete:
		case t.Status.Err == "":
			p.Waiting = cmp.Or(p.GetWaiting(), string(state))
		case state == swarm.TaskStatePending:
			p.Waiting, p.Unschedulable = string(state)+": "+t.Status.Err, t.Status.Err
			p.InsufficientResources = reason.OfStatus(&api.TaskStatus{Err: t.Status.Err}).Has(reason.InsufficientResources)
		default:
			p.Waiting = string(state) + ": " + t.Status.Err
		}
	}
	p.Succeeded = uint32(len(succeeded))
	return uint32(len(seen))
}
