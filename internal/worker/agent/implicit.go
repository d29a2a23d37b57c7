package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// renewVolumes prepares the implicit volumes of a task that is about to start, and is the only writer in its slot.
func (m *managed) renewVolumes(ctx context.Context, task *api.Task, id string) error {
	engine, ok := m.w.cfg.Engine.(runtime.VolumeRenewer)
	if !ok || !volumespec.HasImplicit(task.GetSpec()) {
		return nil
	}
	all, err := m.w.cfg.Engine.List(ctx)
	if err != nil {
		return model.Wrap(model.Unavailable, err, "look for the previous task of the slot")
	}
	var predecessor string
	for _, c := range all { // newest first
		hasRun := c.Config != nil && c.State != nil && c.State.Status != container.StateCreated
		if hasRun && strings.HasPrefix(strings.ToLower(c.Config.Labels[labelTaskName]), slotPrefix(task)) {
			predecessor = c.ID
			break
		}
	}
	if err := engine.RenewVolumes(ctx, id, predecessor); err != nil {
		return fmt.Errorf("starting container failed: %w", err)
	}
	return nil
}

// hasHeir reports whether another task has yet to take over the anonymous volumes of one that has ended. Its container
// must stay until then, however short the history of tasks is.
func (w *worker) hasHeir(task *api.Task) bool {
	if !model.Terminal(task.GetStatus().GetState()) || volumespec.HasImplicit(task.GetSpec()) {
		return false
	}
	w.mu.Lock()
	all := slices.Collect(maps.Values(w.tasks))
	w.mu.Unlock()
	return slices.ContainsFunc(all, func(m *managed) bool {
		next, removed := m.current()
		isDue := !removed && next.GetDesiredState() <= api.TaskState_RUNNING && next.GetStatus().GetState() < api.TaskState_RUNNING
		isInSlot := next.GetServiceId() == task.GetServiceId() && next.GetSlot() == task.GetSlot()
		return isDue && isInSlot && volumespec.HasImplicit(next.GetSpec())
	})
}
