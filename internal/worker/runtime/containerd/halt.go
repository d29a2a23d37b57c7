package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Halt implements runtime.Engine. All containers stop at the same time, so that the whole takes as
// long as the slowest. From then on none starts again by its restart policy. Plugins stop last.
func (e *Engine) Halt(ctx context.Context) error {
	e.mu.Lock()
	e.halting = true
	e.mu.Unlock()
	all := e.all()
	errs := make([]error, len(all))
	var group sync.WaitGroup
	for i, c := range all {
		if !isRunning(e.view(c)) {
			continue
		}
		group.Go(func() {
			e.markShutDown(c.id)
			if err := e.Stop(ctx, c.id, "", nil); err != nil && !errors.Is(err, runtime.ErrNotModified) {
				errs[i] = fmt.Errorf("stop container %s: %w", c.id, err)
			}
		})
	}
	group.Wait()
	return errors.Join(errors.Join(errs...), e.plugins.Halt(ctx))
}

// markShutDown records that a task's container is stopping because the node is shutting down.
func (e *Engine) markShutDown(id string) {
	c, err := e.find(id)
	if err != nil {
		return
	}
	if _, task := e.view(c).Config.Labels[model.TaskLabel]; !task {
		return
	}
	if err := e.change(c, func(s *saved) { s.Error = lifecycle.NodeShutDown }); err != nil {
		e.log.Warn("cause of a container's stop not saved", slog.String("container_id", id), slog.Any("error", err))
	}
}

func (e *Engine) isHalting() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.halting
}
