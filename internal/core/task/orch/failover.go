package orch

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides the revision of the task that replaces one which crashed or lost its node during an update: it is
// the old one until the new one has run.

// createReplacement creates the replacement of a task.
func (w *work) createReplacement(s *slot, i *item) {
	fresh := w.create(s)
	if w.ranBefore(s, i) && w.unproven() {
		inherit(fresh.Task, i)
	}
	w.countCrash(i, fresh)
}

// ranBefore reports whether a task is of an older revision that has run in its slot, and could run again.
func (w *work) ranBefore(s *slot, i *item) bool {
	startedWithItsRevision := func(o *item) bool { return model.Started(o.Task) && sameRevision(o, i) }
	return w.dirty(i) && !w.lacksPayloads(i) && slices.ContainsFunc(s.tasks, startedWithItsRevision)
}

// lacksPayloads reports whether a task's secrets or configs are gone, as they may be once it is no longer meant to run.
func (w *work) lacksPayloads(i *item) bool { return w.LacksPayloads != nil && w.LacksPayloads(i.Task) }

// unproven reports whether an update is paused, is retrying failed slots, or has created tasks of which none is running.
func (w *work) unproven() bool {
	switch {
	case !rollout.Replacing(w.rollout) || rollout.IsRollback(w.rollout):
		return false
	case w.paused(), len(w.rollout.GetFailedSlots()) > 0:
		return true
	case w.canary != nil: // other tasks get the previous spec
		return w.rollouts.GetPrevious() == rollout.VerdictFailed
	}
	if w.pending == nil { // computed once, as a lost node may have had many tasks
		created := func(i *item) bool { return i.old != nil && w.inRollout(i) }
		w.pending = new(slices.ContainsFunc(w.tasks, created) &&
			!slices.ContainsFunc(w.tasks, func(i *item) bool { return created(i) && i.GetStatus().GetState() == api.TaskState_RUNNING }))
	}
	return *w.pending
}

// restartBeside replaces an old task beside the new one of a start-first update, if that is not running yet. The slot then
// serves again even if the new task never does.
func (w *work) restartBeside(s *slot, old *item) {
	live := s.live()
	rollingUpdate := w.rollout.GetPhase() == rollout.Rolling && !rollout.IsRollback(w.rollout)
	if len(live) != 1 || !w.ranBefore(s, old) || !rollingUpdate {
		return
	}
	fresh := live[0]
	cameUp := fresh.running() || completedTask(fresh)
	if w.dirty(fresh) || !w.startsFirst(fresh) || cameUp {
		return
	}
	t := w.add(s).Task
	inherit(t, old)
	model.SetTaskLabel(t, workload.StartsBesideLabel, fresh.GetId())
}

// stopsAtOnce reports whether an update stops a slot's old task at once, because it does not serve and was not created by
// restartBeside in order to.
func (w *work) stopsAtOnce(i *item) bool {
	restartedBeside := workload.StartsBeside(i.Task) != "" && w.dirty(i) && !created(i.Task).Before(w.rollout.GetStarted().AsTime())
	return w.notServing(i) && (!restartedBeside || w.nodeLost(i))
}

// inherit gives a new task the revision of an earlier one.
func inherit(t *api.Task, i *item) {
	t.Spec, t.SpecVersion, t.LogDriver = model.SpecOf(i.Task), i.GetSpecVersion(), i.GetLogDriver()
	t.Endpoint = &api.Endpoint{Spec: i.GetEndpoint().GetSpec()}
	// These labels affect placement, and can change without replacing tasks.
	labels := map[string]string{}
	maps.Copy(labels, i.GetServiceAnnotations().GetLabels())
	for _, key := range [...]string{volumespec.StayLabel, volumespec.MoveDataLabel, netspec.EgressLabel} {
		delete(labels, key)
		if value, ok := t.GetServiceAnnotations().GetLabels()[key]; ok {
			labels[key] = value
		}
	}
	t.ServiceAnnotations = &api.Annotations{Name: t.GetServiceAnnotations().GetName(), Labels: labels}
}
