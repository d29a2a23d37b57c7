package health

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file finds the causes that clear a recent release of suspicion: a node, or another service of the stack.

const (
	// outageLag is how long after the end of a service's outage a problem of its clients can still begin.
	outageLag = time.Minute
	// clientRecovery is how long those clients have to recover.
	clientRecovery = 5 * time.Minute
)

// nodeExplains reports whether the node of a task may be why it fails.
func (e *evaluation) nodeExplains(t *api.Task) bool {
	return reason.OfTask(t).Has(reason.NodeFault) || reason.OfTask(t).Has(reason.NodeOutOfMemory) ||
		workload.RejectedByNode(t) || nodespec.CannotStart(e.State.Node(t.GetNodeId()))
}

// siblingExplains reports whether a service may have a problem because another one in its stack is down, or just was.
func (e *evaluation) siblingExplains(v *service, p *skepv1.Problem) bool {
	hasRun := slices.ContainsFunc(e.affected(v, p.GetCode()), model.Started)
	return hasRun && e.siblingWasDown(v, timeOf(p.GetSince()))
}

// siblingWasDown reports whether another service in the stack of one was down around a time.
func (e *evaluation) siblingWasDown(v *service, since time.Time) bool {
	stack := stackname.FromLabel(v.record.GetSpec().GetAnnotations())
	return stack != "" && slices.ContainsFunc(e.services, func(other *service) bool {
		sibling := other != v && stackname.FromLabel(other.record.GetSpec().GetAnnotations()) == stack
		if !sibling || model.IsJob(other.record.GetSpec()) {
			return false
		}
		return e.downBefore(other, since) || e.wasJustDown(other, since) || e.lackedData(other, since)
	})
}

// lackedData reports whether a service was waiting for its data at a time. The timeline still knows that after a restore
// or an update has replaced its tasks.
func (e *evaluation) lackedData(v *service, at time.Time) bool {
	if v.record.GetSpec().GetTask().GetContainer().GetMounts() == nil { // which saves reading the timeline
		return false
	}
	return timeline.HadProblem(e.State, v.GetName(), problemcode.VolumeWaiting, at) ||
		timeline.HadProblem(e.State, v.GetName(), problemcode.VolumeNodeMissing, at)
}

// downBefore reports whether a service has had no task since shortly before a time, or lost its node at any time. A
// service that its own release has broken does not count: releases often change several services at once.
func (e *evaluation) downBefore(v *service, at time.Time) bool {
	if v.GetHealth() != Down {
		return false
	}
	if v.down != nil {
		return true
	}
	since := timeOf(v.GetShortSince())
	shortlyBefore := !since.After(at) && at.Sub(since) < provenRunning
	return shortlyBefore && e.suspect(v, &skepv1.Problem{Code: v.code, Since: v.GetShortSince()}) == nil
}

// wasJustDown reports whether all tasks of a service have been replaced around a time, although it had no release: as
// after a crash, a failover or a restore.
func (e *evaluation) wasJustDown(v *service, at time.Time) bool {
	if v.GetRunning() == 0 || rollout.Replacing(v.rollout) {
		return false
	}
	released := later(timeOf(v.record.GetMeta().GetCreatedAt()).Add(outageLag), timeOf(v.rollout.GetReplaced()))
	// A service that has gone down only after the problem began may be a victim of it. A lost node reports its tasks late.
	servedAfter := func(t *api.Task) bool {
		endedThere := ended(t) && t.GetStatus().GetState() != api.TaskState_ORPHANED && !reason.OfTask(t).Has(reason.NodeFault)
		return endedThere && model.Started(t) && model.StatusTime(t).After(at)
	}
	var back time.Time
	for _, s := range v.slots {
		if s.state != serving {
			continue
		}
		if !created(s.task).After(released) || slices.ContainsFunc(s.tasks, servedAfter) {
			return false
		}
		back = model.Earlier(back, model.StatusTime(s.task))
	}
	return at.Sub(back) < outageLag && !e.lasted(back, clientRecovery)
}
