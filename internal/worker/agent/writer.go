package agent

import (
	"context"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

// This file enforces, whatever the leader has decided, that a task with a writable mount or a fence does not start
// while a container of the same service name and slot runs on this node.

// slotPrefix returns the name prefix shared by all tasks in a task's slot, including those of an earlier service with
// the same name.
func slotPrefix(task *api.Task) string {
	name := model.TaskName(task)
	if task.GetSlot() == 0 { // the rest is the node's id, which changes when the host joins again
		name = task.GetServiceAnnotations().GetName() + "."
	}
	return strings.ToLower(strings.TrimSuffix(name, task.GetId()))
}

// exclusively waits until no conflicting container is running, then calls start. No other task of the slot can start
// in between.
func (m *managed) exclusively(ctx context.Context, task *api.Task, start func() error) error {
	if !volumespec.HasWritableMount(task.GetSpec()) && !fenced(task) {
		return start()
	}
	for {
		rival, err := m.startUnlessSlotBusy(ctx, task, start)
		if rival == nil {
			return err
		}
		m.waitBecause(fmt.Sprintf("waiting for task %s of the same slot to stop, as two tasks must not write to the same mounts",
			rival.Config.Labels[labelTaskID]))
		exit, err := m.w.cfg.Engine.Wait(ctx, rival.ID, container.WaitConditionNotRunning)
		if model.KindOf(err) == model.NotFound {
			continue
		}
		if err != nil {
			return err
		}
		select {
		case <-exit:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// startUnlessSlotBusy returns a running container that conflicts with the task, or calls start if there is none.
func (m *managed) startUnlessSlotBusy(ctx context.Context, task *api.Task, start func() error) (*container.InspectResponse, error) {
	prefix := slotPrefix(task)
	unlock, err := m.w.slots.Lock(ctx, prefix)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// List containers rather than tasks: a container may outlive its task's record or last reported status.
	all, err := m.w.cfg.Engine.List(ctx)
	if err != nil {
		return nil, model.Wrap(model.Unavailable, err, "look for other tasks of the slot")
	}
	for _, c := range all {
		if c.Config == nil || c.State == nil || !c.State.Running {
			continue
		}
		id := c.Config.Labels[labelTaskID]
		if id == "" || id == task.GetId() {
			continue
		}
		other := m.w.task(id)
		sameSlot := strings.HasPrefix(strings.ToLower(c.Config.Labels[labelTaskName]), prefix) &&
			(other == nil || other.GetSlot() == task.GetSlot())
		if sameSlot && !startsBeside(task, other) {
			return c, nil
		}
	}
	return nil, start()
}

// startsBeside reports whether a task is part of a start-first update of an old one, which may be nil.
func startsBeside(task, old *api.Task) bool {
	switch {
	case old == nil || fenced(task):
		return false
	case (workload.IsCanary(task) || workload.IsCanary(old)) && old.GetServiceId() == task.GetServiceId():
		return true // the old revision's task may restart or move while the canary runs
	case workload.Replaces(task) != "":
		return false
	case workload.StartsBeside(task) != "":
		return workload.StartsBeside(task) == old.GetId()
	}
	// Docker's managers and older versions set no labels. They stop the old task only once the new one runs.
	return old.GetServiceId() == task.GetServiceId() && old.GetDesiredState() == api.TaskState_RUNNING &&
		old.GetSpecVersion().GetIndex() != task.GetSpecVersion().GetIndex()
}

// task returns a task that is assigned to this node, nil for any other id.
func (w *worker) task(id string) *api.Task {
	w.mu.Lock()
	m := w.tasks[id]
	w.mu.Unlock()
	if m == nil {
		return nil
	}
	if task, removed := m.current(); !removed {
		return task
	}
	return nil
}

// waitBecause reports in the task's status why it is blocked; "" clears the reason.
func (m *managed) waitBecause(text string) {
	if now := m.status(); now.GetErr() != text {
		s := newStatus(now, now.GetState(), m.w.cfg.Clock())
		reason.SetError(s, text, reason.Reason{})
		m.record(s)
	}
}
