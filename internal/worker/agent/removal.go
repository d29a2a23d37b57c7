package agent

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// A node that a manager has refused stops only if no other one accepts it within removalChecks checks. The refusal may
// come from a manager that was restored from a backup, while the node's own managers elect a leader.
const (
	removalInterval = 5 * time.Second
	removalChecks   = 4
)

// watchRemoval stops the tasks and the router of a node that its swarm has removed. Clients that still have its address
// would otherwise read old data, and write to a copy that the swarm has replaced.
func (a *Agent) watchRemoval(ctx context.Context) {
	for checks := 0; backoff.Sleep(ctx, removalInterval) == nil; {
		checks++
		if !a.isRemoved() {
			checks = 0
		}
		if checks != removalChecks {
			continue
		}
		a.cfg.Log.Warn("this node was removed from the swarm: stopping its tasks")
		a.worker.shutDownAll()
		if a.cfg.Router == nil {
			continue
		}
		if err := a.cfg.Router.Apply(ctx, &skepv1.RouterUpdate{Complete: true}); err != nil {
			a.cfg.Log.Error("HTTPS router not stopped", slog.Any("error", err))
		}
	}
}

func (a *Agent) isRemoved() bool {
	isRevoked := a.cfg.Revoked != nil && a.cfg.Revoked()
	a.contact.mu.Lock()
	defer a.contact.mu.Unlock()
	return isRevoked || a.contact.removed
}

// shutDownAll stops all tasks, and keeps their containers with their logs and anonymous volumes.
func (w *worker) shutDownAll() {
	w.mu.Lock()
	all := slices.Collect(maps.Values(w.tasks))
	w.mu.Unlock()
	for _, m := range all {
		if task, removed := m.current(); !removed && task.GetDesiredState() < api.TaskState_SHUTDOWN {
			task = model.Clone(task)
			task.DesiredState = api.TaskState_SHUTDOWN
			m.update(task)
		}
	}
}
