package agent

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// This file stops a task that writes to the path from which an update has moved its volume, and not to the volume.
// Otherwise it would serve without its data, and lose what clients store.

// formerMountsInterval is how often a running task's former mounts are checked.
const formerMountsInterval = time.Second

// checkFormerMounts stops a container that writes to one of m.formerMounts, and returns the task's error.
func (m *managed) checkFormerMounts(ctx context.Context, task *api.Task, id string) error {
	files, ok := m.w.cfg.Engine.(runtime.WriteFinder)
	if !ok {
		return nil
	}
	for _, former := range slices.Sorted(maps.Keys(m.formerMounts)) {
		file, err := files.FindWrite(ctx, id, former, time.Time{})
		if file == "" {
			if err != nil && model.KindOf(err) != model.NotFound {
				m.log.Debug("former mount not checked", slog.Any("error", err))
			}
			continue
		}
		source, where := m.formerMounts[former].Source, "no longer mounted"
		if target := volumespec.MountTarget(task.GetSpec(), source); target != "" {
			where = "now mounted at " + target
			if used, err := files.FindWrite(ctx, id, target, m.formerMounts[former].Since); err != nil {
				continue
			} else if used != "" { // the program knows the new path
				delete(m.formerMounts, former)
				continue
			}
		}
		if _, err := m.end(ctx, task, id); err != nil {
			return model.Wrap(model.Unavailable, err, "stop container")
		}
		err = fmt.Errorf("stopped because it wrote %s outside %s, which is %s: mount it at %s again, configure the program's path, "+
			"or mount a tmpfs there if those files may be lost", lifecycle.QuoteStart(file, nil), source, where, former)
		return reason.Wrap(err, reason.New(reason.FormerMount))
	}
	return nil
}
