package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// This file captures the changes in a local image during a pause, and stores that afterwards.
//
// A write to a file that the image has not copied outdates it, and on a slow link restic reads it for minutes. So it
// also copies the files that were written before the first pass, most recent first: they are the likeliest to be
// written again.

const (
	day = 24 * time.Hour
	// spareFactor is how many times the changed bytes the first image may have. A disk is that much faster than an upload.
	spareFactor = 10
	// minPrepared is the size in bytes from which the files of an image are copied before the pause.
	minPrepared = 16 << 20
)

var (
	// errNoImage is wrapped by the error of a backup that must do without an image.
	errNoImage  = errors.New("the changes cannot be copied locally")
	errOutdated = errors.New("further files kept changing while a local copy of the changes was stored")
)

// shortPause captures an image, and stores it. If that is outdated, it returns errOutdated and how long the pass took.
// isRetry is set if an earlier image was.
func (b *backup) shortPause(ctx context.Context, first firstPass, isRetry bool) (time.Duration, error) {
	dir, err := os.MkdirTemp(b.work, "image")
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // Close tries again
	image, estimate, err := b.prepareImage(ctx, dir, first.checkpoint, isRetry)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errNoImage, err)
	}
	limit, fits := b.pauseLimit(first.took, estimate)
	if !fits {
		return 0, fmt.Errorf("%w: that would take about %s", errNoImage, estimate.Round(time.Second))
	}
	if err := b.capture(ctx, image, limit); err != nil || image.Unchanged() && first.complete && !isRetry {
		return 0, err
	}
	parent, began := b.source.Parent, time.Now()
	var failure error
	outdated := image.Read(ctx, b.stage, func() { failure = b.store(ctx) })
	if outdated == nil || failure != nil && !errors.Is(failure, restic.ErrIncomplete) {
		return 0, failure
	}
	b.source.Parent = parent // a file may have changed unnoticed after that pass has read it
	return time.Since(began), errOutdated
}

// prepareImage returns an image in a directory, and an estimate of the time to capture it.
func (b *backup) prepareImage(
	ctx context.Context, dir string, checkpoint treecopy.Checkpoint, isRetry bool,
) (image *treecopy.Image, estimate time.Duration, _ error) {
	trees := b.trees(b.written())
	room, err := treecopy.ImageRoom(dir)
	if err != nil {
		return nil, 0, err
	}
	size, err := b.measureChanges(ctx, checkpoint, room.Entries, trees)
	switch {
	case err != nil:
		return nil, 0, err
	case size.Entries > room.Entries:
		return nil, 0, fmt.Errorf("the directories with changes have more than %d entries", room.Entries)
	case size.Bytes > room.Bytes:
		return nil, 0, fmt.Errorf("that needs %s of free space beside the volumes", units.HumanSize(float64(2*size.Bytes)))
	}
	// A tenth of the room is for what changes until the pause.
	spare, ages := treecopy.Size{Entries: room.Entries / 10 * 9, Bytes: room.Bytes / 10 * 9}, []time.Duration{time.Hour}
	if isRetry {
		ages = append(ages, day, 30*day, 50*365*day)
	} else {
		spare.Bytes = min(spare.Bytes, spareFactor*size.Bytes)
	}
	since := checkpoint
	for _, age := range ages {
		if spare.Bytes == 0 { // nothing is being written to
			break
		}
		wider, err := b.measureChanges(ctx, checkpoint.Earlier(age), spare.Entries, trees)
		if err != nil || !wider.Within(spare) {
			break
		}
		since, size = checkpoint.Earlier(age), wider
	}
	image, err = since.NewImage(dir, room, trees)
	if err != nil || size.Bytes < minPrepared {
		return image, 0, err
	}
	err = b.read(func() (err error) {
		estimate, err = image.Prepare(ctx)
		return err
	})
	return image, estimate, err
}

// capture captures an image during a pause, between the hooks.
func (b *backup) capture(ctx context.Context, image *treecopy.Image, limit time.Duration) error {
	var failure error
	err := b.withHooks(ctx, func(ctx context.Context) error {
		return b.pause(ctx, limit, func(ctx context.Context) error {
			failure = b.read(func() error { return image.Capture(ctx) })
			return nil
		})
	})
	if err == nil && failure != nil {
		return fmt.Errorf("%w: %w", errNoImage, failure)
	}
	return err
}
