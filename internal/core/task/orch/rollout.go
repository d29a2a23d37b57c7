package orch

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file connects a decision with the service's rollout record: it loads and stores the record, counts failures, and
// applies the failure action.

// loadRollouts reads the record of the service. A one-off command has none.
func (w *work) loadRollouts() {
	if spec := w.service.GetSpec(); w.service != nil && (!model.IsJob(spec) || workload.OneOffOf(spec.GetAnnotations()) == "") {
		w.rollouts = rollout.Load(w.Rollouts, w.service)
		w.rollout = rollout.Current(w.rollouts)
	}
}

// rolloutChanges returns the changes to the service and to its record. tasks are those whose changes are in the plan.
func (w *work) rolloutChanges(tasks []*item) (changes []model.Change) {
	if w.Service == nil && w.Rollouts != nil {
		return []model.Change{{Kind: model.Remove, Object: w.Rollouts}}
	}
	if w.rollout == nil {
		return nil
	}
	for _, i := range tasks { // a truncated plan counts the others when it marks them
		if counted(i.Task) && !counted(i.old) {
			rollout.CountFailure(w.rollout)
		}
	}
	if status := rollout.Status(w.rollout); !proto.Equal(status, w.service.GetUpdateStatus()) {
		w.editService().UpdateStatus = status
	}
	if w.touched {
		changes = append(changes, model.Change{Kind: model.Update, Object: w.service})
	}
	if change, ok := rollout.Change(w.Rollouts, w.service, w.rollouts); ok {
		changes = append(changes, change)
	}
	return changes
}

// counted reports whether a rollout has counted the failure of a task, which may be nil.
func counted(t *api.Task) bool { return t.GetAnnotations().GetLabels()[workload.FailedLabel] != "" }

// inRollout reports whether a task was created by the current rollout.
func (w *work) inRollout(i *item) bool { return rollout.Owns(w.rollout, i.Task) }

func (w *work) paused() bool { return w.rollout.GetPaused() }

// updating reports whether an update or rollback is replacing tasks, and not paused.
func (w *work) updating() bool { return rollout.Active(w.rollout) }

// waitFor records what the rollout waits for.
func (w *work) waitFor(code skepv1.RolloutWait_Code, text string) {
	rollout.Wait(w.rollout, code, text, w.Clock)
}

// judge counts the new failures of the rollout's tasks, and applies the failure action. It reports whether it rolled the
// service's spec back.
func (w *work) judge(slots []*slot, dirty int) (rolledBack bool) {
	config := w.config()
	if config.GetFailureAction() == api.UpdateConfig_CONTINUE {
		w.noteFirstFailure(slots)
		return false
	}
	failures, total, fresh := int(w.rollout.GetFailures()), dirty, 0
	var failedSlots, retried []*slot
	for _, s := range slots {
		n := w.countFailures(s)
		fresh += n
		if n > 0 {
			retried = append(retried, s)
		}
		if slices.ContainsFunc(s.tasks, func(i *item) bool { return w.inRollout(i) && counted(i.Task) }) && !w.hasRun(s) {
			failedSlots = append(failedSlots, s)
		}
		if slices.ContainsFunc(s.tasks, w.inRollout) && !w.slotDirty(s) {
			total++
		}
	}
	switch {
	case fresh == 0:
		return false
	case w.paused():
	case float32(failures+fresh)/float32(max(total, 1)) <= config.GetMaxFailureRatio():
		for _, s := range retried {
			rollout.SetSlotFailed(w.rollout, s.ref(), false)
		}
		return false
	case config.GetFailureAction() == api.UpdateConfig_ROLLBACK && w.canRollBack():
		w.rollBack()
		return true
	default:
		rollout.PauseForFailure(w.rollout)
	}
	for _, s := range failedSlots {
		rollout.SetSlotFailed(w.rollout, s.ref(), true)
	}
	return false
}

// countFailures marks the tasks of the rollout in a slot that have failed since the last decision, and returns their
// number.
func (w *work) countFailures(s *slot) (n int) {
	stranded, _ := w.stranded(s)
	for _, i := range s.tasks {
		var cause *skepv1.RolloutCause
		switch {
		case counted(i.Task):
		case i == stranded && !rollout.IsRollback(w.rollout):
			cause = w.cause(skepv1.RolloutCause_CODE_CANNOT_START, i, "")
		case !w.inRollout(i):
		case w.failed(i):
			cause = w.cause(skepv1.RolloutCause_CODE_TASK_FAILED, i, "")
		case w.neverReady(i):
			cause = w.cause(skepv1.RolloutCause_CODE_NOT_READY, i, notReadyText(i))
		}
		if cause != nil {
			w.label(i, workload.FailedLabel, "true")
			rollout.NoteFailure(w.rollout, cause)
			n++
		}
	}
	return n
}

// cause describes the failure of a task, which may be nil.
func (w *work) cause(code skepv1.RolloutCause_Code, i *item, detail string) *skepv1.RolloutCause {
	c := &skepv1.RolloutCause{Code: code, Detail: detail, At: timestamppb.New(w.Clock)}
	if i != nil {
		c.TaskId, c.Error, c.Output = i.GetId(), i.GetStatus().GetErr(), reason.OfTask(i.Task).Output
		c.NodeOutOfMemory = i.because(reason.NodeOutOfMemory)
		if i.stopped() {
			c.Error = model.EndOf(i.Task)
		}
	}
	return c
}

// canRollBack reports whether the previous spec is a target for an automatic rollback: it has not failed, the current
// rollout is no rollback itself, it hides no data, and the stack's quota has room for it. A node's lack of memory says
// nothing about the current spec.
func (w *work) canRollBack() bool {
	hasTarget := w.Restored != nil && w.service.GetPreviousSpec() != nil && w.rollouts.GetPrevious() != rollout.VerdictFailed
	if !hasTarget || rollout.Returns(w.rollout) || w.rollout.GetCause().GetNodeOutOfMemory() {
		return false
	}
	previous, _ := w.Restored()
	if previous == nil {
		return false
	}
	most := w.mostOf(previous)
	return most == nil || *most > 0
}

// mostOf returns the number of tasks of a spec that the stack's quota allows; nil means unlimited.
func (w *work) mostOf(spec *api.ServiceSpec) *uint64 {
	if w.MostOf == nil {
		return w.Most
	}
	return w.MostOf(spec)
}

// rollBack returns the service to its previous spec, because of the rollout's last failure. It restores the replica count
// as far as the stack's quota allows.
func (w *work) rollBack() {
	s, failed := w.editService(), w.rollout
	restored, kept := w.Restored()
	s.Spec, s.SpecVersion = restored, NextSpecVersion(s)
	s.PreviousSpec, s.PreviousSpecVersion = nil, nil
	w.Most = w.mostOf(s.GetSpec())
	if w.Most != nil && s.GetSpec().GetReplicated().GetReplicas() > max(1, *w.Most) {
		s.Spec = model.Clone(s.GetSpec())
		s.GetSpec().GetReplicated().Replicas = max(1, *w.Most)
	}
	version := s.GetSpecVersion().GetIndex()
	w.rollout = rollout.Supersede(w.rollouts, rollout.Start{
		Kind: rollout.AutomaticRollback, ServiceVersion: version, SpecVersion: version, Trigger: failed.GetCause(), Kept: kept,
		Stable: w.rollouts.GetPrevious() == rollout.VerdictStable, Now: failed.GetStarted().AsTime(), // as in Docker
	})
	w.rollouts.Previous = skepv1.ServiceRollouts_VERDICT_UNSPECIFIED
}

// NextSpecVersion returns the version for a service's next spec, which is higher than that of any of its tasks.
func NextSpecVersion(s *api.Service) *api.Version {
	return &api.Version{Index: max(s.GetMeta().GetVersion().GetIndex(), s.GetSpecVersion().GetIndex()+1)}
}
