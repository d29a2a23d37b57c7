package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/containeropt"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/platform/backoff"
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

// writers returns the containers that mount a volume of the backup for writing, running or not.
func (b *backup) writers(ctx context.Context) ([]*container.InspectResponse, error) {
	all, err := b.Engine.List(ctx)
	return slices.DeleteFunc(all, func(c *container.InspectResponse) bool {
		return !slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool {
			return m.RW && slices.ContainsFunc(b.order.GetVolumes(), func(v *skepv1.TransferredVolume) bool { return v.GetName() == m.Name })
		})
	}), err
}

func writes(c *container.InspectResponse) bool { return c.State.Running && !c.State.Paused }

// ownContainer returns the ID of the running container of the backup's slot, "" if there is none.
func (b *backup) ownContainer(ctx context.Context) (string, error) {
	list, err := b.writers(ctx)
	prefix := strings.ToLower(volumes.SlotName(b.order.GetSlot())) + "."
	for _, c := range list {
		if id := c.Config.Labels[model.TaskIDLabel]; id != "" && c.State.Running && strings.EqualFold(c.Name, "/"+prefix+id) {
			return c.ID, nil
		}
	}
	return "", err
}

// withHooks calls f between the commands before and after. Those after run also if the rest has failed or was canceled.
// Without a running task there is nothing to prepare.
func (b *backup) withHooks(ctx context.Context, f func(context.Context) error) (err error) {
	if len(b.config.Before)+len(b.config.After) == 0 {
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
	if err = run(ctx, model.BackupBeforeLabel, b.config.Before); err == nil {
		err = f(ctx)
	}
	if now, _ := b.ownContainer(ctx); err == nil && now != id { // after an error, that counts as a change
		err = errors.New("the task was replaced during the backup")
	}
	return errors.Join(err, run(context.WithoutCancel(ctx), model.BackupAfterLabel, b.config.After))
}

// undisturbed calls read, and fails if a container has run on the volumes meanwhile.
func (b *backup) undisturbed(ctx context.Context, read func(context.Context) error) error {
	before, err := b.writers(ctx)
	if err != nil {
		return err
	}
	if err := read(ctx); err != nil {
		return err
	}
	after, err := b.writers(ctx)
	if err != nil {
		return err
	}
	states := map[string]string{}
	state := func(c *container.InspectResponse) string { return c.State.StartedAt + " " + c.State.FinishedAt }
	for _, c := range before {
		states[c.ID] = state(c)
	}
	for _, c := range slices.Concat(before, after) {
		if writes(c) || c.State.Status != container.StateCreated && states[c.ID] != state(c) {
			return fmt.Errorf("container %s started, stopped or resumed during the backup", strings.TrimPrefix(c.Name, "/"))
		}
	}
	return nil
}

func (b *backup) whileStopped(ctx context.Context) error {
	if err := b.holder.Stop(); err != nil {
		return err
	}
	for began := time.Now(); ; {
		list, err := b.writers(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list, func(c *container.InspectResponse) bool { return c.State.Running })
		if i < 0 {
			return errors.Join(b.undisturbed(ctx, b.pass), b.holder.Resume())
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
