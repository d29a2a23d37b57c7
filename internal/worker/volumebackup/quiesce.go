package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/quiesce"
)

const (
	// holdLimit is how long the second pass may take at most.
	holdLimit = time.Hour
	// hookTimeout bounds the commands before and after a backup.
	hookTimeout = 10 * time.Minute
	// stopTimeout is how long tasks may take to stop, beyond their grace period.
	stopTimeout  = time.Minute
	pollInterval = 100 * time.Millisecond
)

// volumes returns the places of the backup that containers can write to.
func (b *backup) volumes() quiesce.Volumes {
	list := quiesce.Volumes{Engine: b.Engine, Locks: b.Pauses}
	for _, v := range b.order.GetVolumes() {
		list.Names = append(list.Names, v.GetName())
	}
	for _, p := range b.written() {
		list.Dirs = append(list.Dirs, quiesce.Dir{Paths: []string{p.order.GetName(), p.path}, Except: p.order.GetNested()})
	}
	return list
}

// ownContainer returns the ID of the running container of the backup's slot, "" if there is none.
func (b *backup) ownContainer(ctx context.Context) (string, error) {
	list, err := b.Engine.List(ctx)
	prefix := strings.ToLower(volumes.SlotName(b.order.GetSlot())) + "."
	for _, c := range list {
		if id := c.Config.Labels[model.TaskIDLabel]; id != "" && c.State.Running && strings.EqualFold(c.Name, "/"+prefix+id) {
			return c.ID, nil
		}
	}
	return "", err
}

func (b *backup) hasHooks() bool { return len(b.config.Before)+len(b.config.After) > 0 }

// withHooks calls f between the commands before and after. Those after run also if the rest has failed or was canceled.
// Without a running task there is nothing to prepare.
func (b *backup) withHooks(ctx context.Context, f func(context.Context) error) (err error) {
	if !b.hasHooks() {
		return f(ctx)
	}
	id, err := b.ownContainer(ctx)
	if err != nil {
		return err
	}
	run := func(ctx context.Context, label string, hooks []containeropt.Hook) (err error) {
		ctx, cancel := context.WithTimeout(ctx, hookTimeout)
		defer cancel()
		for i := 0; id != "" && err == nil && i < len(hooks); i++ {
			err = b.Exec(ctx, "the command of "+label, id, hooks[i], nil)
		}
		return err
	}
	err = run(ctx, volumespec.BackupBeforeLabel, b.config.Before)
	if err == nil {
		err = f(ctx)
	}
	if now, _ := b.ownContainer(ctx); err == nil && now != id { // after an error, that counts as a change
		err = errors.New("the task was replaced during the backup")
	}
	return errors.Join(err, run(context.WithoutCancel(ctx), volumespec.BackupAfterLabel, b.config.After))
}

func (b *backup) whileStopped(ctx context.Context) error {
	if err := b.holder.Stop(); err != nil {
		return err
	}
	stopped := b.volumes()
	stopped.Dirs = nil // the leader stops only the tasks on the volumes, so the other writers of directories are paused
	for began := time.Now(); ; {
		list, err := stopped.Writers(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list, func(c *container.InspectResponse) bool { return c.State.Running })
		if i < 0 {
			pass := func(ctx context.Context) error { return stopped.Undisturbed(ctx, b.pass) }
			return errors.Join(b.pause(ctx, holdLimit, pass), b.holder.Resume())
		}
		c, limit := list[i], stopTimeout
		if grace := c.Config.StopTimeout; grace != nil {
			limit += time.Duration(*grace) * time.Second
		}
		if c.Config.Labels[model.TaskIDLabel] == "" || time.Since(began) > limit {
			return fmt.Errorf("container %s also writes to the volumes, and has not stopped", strings.TrimPrefix(c.Name, "/"))
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}
