package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/worker/quiesce"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

const (
	// manyFiles is the number of files from which restic needs seconds to find those that have changed.
	manyFiles = 10_000
	// shortPauses is how often a backup tries a short pause. Each that does not suffice costs a pass.
	shortPauses = 2
)

// firstPass describes the pass that was made while the containers ran.
type firstPass struct {
	// checkpoint precedes it.
	checkpoint treecopy.Checkpoint
	files      uint64
	took       time.Duration
	// complete is false if files have vanished.
	complete bool
}

// pauseLimit bounds a pause, for a target that stops answering. The second pass has less to store than the first.
func (p firstPass) pauseLimit() time.Duration {
	return min(time.Minute+3*p.took, holdLimit).Round(time.Second)
}

// whilePaused stores the volumes as they are during a pause of their containers.
//
// With many files, it only captures the changes during the pause, and restic reads that image afterwards. If there are
// too many changes, or if an image is outdated before restic has read it, restic reads the volumes during a pause.
func (b *backup) whilePaused(ctx context.Context, first firstPass) error {
	dirs, isCapturable := b.capturable()
	for attempt := 0; isCapturable && len(dirs) > 0 && first.files >= manyFiles && attempt < shortPauses; attempt++ {
		if done, err := b.shortPause(ctx, first, dirs); done || err != nil {
			return err
		}
	}
	return b.pause(ctx, first.pauseLimit(), b.pass)
}

// shortPause is one attempt of whilePaused. It reports whether the last snapshot is consistent.
func (b *backup) shortPause(ctx context.Context, first firstPass, dirs []string) (done bool, _ error) {
	dir, err := os.MkdirTemp(b.work, "image")
	if err != nil {
		return false, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // Close tries again
	var image *treecopy.Image
	if err := b.pause(ctx, first.pauseLimit(), func(ctx context.Context) (err error) {
		if image, err = first.checkpoint.Capture(ctx, dir, dirs...); err != nil {
			image = nil
			return b.pass(ctx)
		}
		return nil
	}); err != nil || image == nil || image.Unchanged() && first.complete {
		return true, err
	}
	before := b.source.Parent
	var failure error
	outdated := image.Read(ctx, func() { failure = b.staging(true, func() error { return b.store(ctx) }) })
	if outdated == nil {
		return true, failure
	}
	b.source.Parent = before // a file may have changed unnoticed after that pass has read it
	return false, context.Cause(ctx)
}

// pause calls read while no container writes to the volumes.
func (b *backup) pause(ctx context.Context, limit time.Duration, read func(context.Context) error) error {
	ordered := time.Duration(b.order.GetPauseLimitMillis()) * time.Millisecond
	paused, err := b.volumes().Pause(ctx, min(limit, cmp.Or(ordered, limit)), read)
	if b.paused = max(b.paused, paused); errors.Is(err, quiesce.ErrLimit) && ordered > 0 {
		return fmt.Errorf("the changed files were not stored within %s of pausing, so the service has resumed: set its label %s to pause, "+
			"which allows longer, or to hooks or stop. If a dump has the data, list its path in %s",
			ordered, backups.ModeLabel, backups.ExcludeLabel)
	} else if errors.Is(err, quiesce.ErrLimit) {
		return fmt.Errorf("the changed files were not stored within %s of pausing: check the target, or use the mode dump, hooks or stop", limit)
	}
	return err
}
