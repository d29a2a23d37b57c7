package agent

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
)

// removeVolumes deletes volumes, with the containers of ended tasks that would keep them in use.
func (a *Agent) removeVolumes(ctx context.Context, names []string) error {
	containers, err := a.cfg.Engine.List(ctx)
	if err != nil {
		return err
	}
	for _, c := range containers {
		mounts := slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool { return slices.Contains(names, m.Name) })
		if !mounts || c.Config.Labels[labelTaskID] == "" || c.State.Running {
			continue
		}
		a.worker.archiveLog(ctx, c)
		if err := a.cfg.Engine.Remove(ctx, c.ID, false, false); err != nil && model.KindOf(err) != model.NotFound {
			return err
		}
	}
	for _, name := range names {
		if err := a.cfg.Engine.RemoveVolume(ctx, name, true); err != nil {
			return err
		}
	}
	return nil
}
