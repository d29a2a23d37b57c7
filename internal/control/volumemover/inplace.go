package volumemover

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file has the steps of a restore from backups.

// stopInterval is how often a restore looks whether the users of its directories have stopped.
const stopInterval = 200 * time.Millisecond

// restoreBeside restores the volumes that have room, and reads the backups of the data that is to be deleted.
func (r *run) restoreBeside(ctx context.Context) error {
	for _, part := range transfers.ByBackup(r.t) {
		if !r.t.GetInPlace() && len(part.GetVolumes()) > 0 {
			r.say("restoring beside the volume")
			if _, err := r.callWithBackup(ctx, skepv1.VolumeCall_RESTORE, part); err != nil {
				return err
			}
			part.Volumes = nil
		}
		part.Directories = slices.DeleteFunc(part.Directories, func(d *skepv1.RestoredDirectory) bool {
			return !r.t.GetReplace() || d.GetState().GetBegun() // an empty one may have files by the time that its tasks stop
		})
		if len(part.GetVolumes())+len(part.GetDirectories()) > 0 {
			r.say("verifying that the backup is readable")
			if _, err := r.callWithBackup(ctx, skepv1.VolumeCall_VERIFY_BACKUP, part); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitDirectories returns when no container uses the directories, and they can still be written.
func (r *run) awaitDirectories(ctx context.Context) error {
	isBusy := func(d *skepv1.RestoredDirectory) bool { return d.GetState().GetBusy() }
	for began, grace := time.Now(), time.Duration(0); len(r.t.GetDirectories()) > 0; {
		users := transfers.DirectoryUsers(r.cfg.State.View(), r.t)
		if err := restores.CheckNesting(r.cfg.State.View(), r.t); err != nil {
			return err
		}
		if len(users) == 0 {
			if err := r.checkDirectories(ctx, r.t, false); err != nil || !slices.ContainsFunc(r.t.GetDirectories(), isBusy) {
				return err
			}
		}
		for _, task := range users {
			grace = max(grace, orch.Grace(task))
		}
		if time.Since(began) > grace+stopTimeout {
			return model.Errorf(model.Precondition, "a task on node %s still uses one of the directories", r.t.GetTo())
		}
		r.say("waiting for the tasks to stop")
		if err := backoff.Sleep(ctx, stopInterval); err != nil {
			return err
		}
	}
	return nil
}

// restoreInPlace writes what the transfer overwrites. The node skips what an earlier attempt has completed.
func (r *run) restoreInPlace(ctx context.Context) error {
	if len(transfers.Overwritten(r.t)) == 0 {
		return nil
	}
	if _, err := r.call(ctx, r.t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_CHECK}); err != nil {
		return err
	}
	r.reached(0) // what follows may take long without a sign of progress
	r.say("restoring in place")
	if r.t.GetInPlace() {
		if _, err := r.call(ctx, r.t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_EMPTY, Transfer: r.t}); err != nil {
			return err
		}
	}
	for _, part := range transfers.ByBackup(r.t) {
		var err error
		if r.t.GetInPlace() && len(part.GetVolumes()) > 0 {
			_, err = r.callWithBackup(ctx, skepv1.VolumeCall_RESTORE, part)
		}
		if err == nil && len(part.GetDirectories()) > 0 {
			_, err = r.callWithBackup(ctx, skepv1.VolumeCall_RESTORE_DIRECTORIES, part)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// finishDirectories comes last: until then, each directory shows that a repeated restore may continue in it.
func (r *run) finishDirectories(ctx context.Context) error {
	if len(r.t.GetDirectories()) == 0 {
		return nil
	}
	_, err := r.call(ctx, r.t.GetToNodeId(), &skepv1.VolumeCall{
		Action: skepv1.VolumeCall_FINISH_DIRECTORIES, Transfer: r.t, Names: restores.TargetDirs(r.cfg.State.View()),
	})
	return err
}
