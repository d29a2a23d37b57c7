package agent

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/volumebackup"
)

// serveRestore serves the calls that write the data of a restore.
func (a *Agent) serveRestore(ctx context.Context, c *volumebackup.Call, call *skepv1.VolumeCall) error {
	t := call.GetTransfer()
	keys := []string{"transfer/" + t.GetId()}
	for _, dir := range transfers.Paths(t) {
		keys = append(keys, "directory/"+dir)
	}
	// The call of an earlier leader, or of a canceled restore, may still be writing.
	unlock, err := a.backupLocks.LockAll(ctx, keys)
	if err != nil {
		return err
	}
	defer unlock()
	switch call.GetAction() {
	case skepv1.VolumeCall_EMPTY:
		return c.Engine.EmptyVolumes(ctx, t)
	case skepv1.VolumeCall_RESTORE_DIRECTORIES:
		return c.RestoreDirectories(ctx, t, call.GetNames())
	case skepv1.VolumeCall_FINISH_DIRECTORIES:
		return c.FinishDirectories(t, call.GetNames())
	default:
		return c.Restore(ctx, t)
	}
}

// prune removes the images that `skep disk prune` does, and returns their size. No user has asked for it, so untagged
// images of users stay unless auto-prune would remove them too.
func (a *Agent) prune(ctx context.Context, dryRun bool) (bytes uint64, err error) {
	if cleaner, ok := a.cfg.Engine.(runtime.ImageCleaner); ok {
		autoPrunes, _ := a.AutoPrunes(ctx) // without a leader, CleanImages fails too
		_, bytes, err = cleaner.CleanImages(ctx, runtime.CleanOptions{DryRun: dryRun, KeepUntagged: !autoPrunes})
	}
	return bytes, err
}
