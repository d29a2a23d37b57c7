package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// This file backs up little data with one run of restic. Nearly all of such a run's time goes into deriving the key.

// The size up to which all data is copied during the pause, which takes a fraction of a second.
const (
	smallEntries = 1000
	smallBytes   = 16 << 20
)

// storeSmall copies all places during a pause, stores that as a backup, and returns all snapshots. A whole copy
// cannot be outdated, so its snapshot is consistent from the start. The error is errNoImage if the backup needs two
// passes.
func (b *backup) storeSmall(ctx context.Context, earlier []backups.Snapshot) ([]backups.Snapshot, error) {
	if b.config.Mode != backups.Pause || b.hasHooks() { // a hook may write any amount
		return nil, errNoImage
	}
	dir, err := os.MkdirTemp(b.work, "image")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // Close tries again
	image, err := b.captureAll(ctx, dir)
	if err != nil {
		return nil, err
	}
	made := backups.Snapshot{Time: time.Now()}
	b.size = uint64(image.Bytes())
	made.Tags, err = b.finalTags(ctx)
	if err != nil {
		return nil, err
	}
	source := b.source
	source.Time = made.Time
	var stored restic.Stored
	var failure error
	if err := image.Read(ctx, b.stage, func() { stored, failure = b.repo.Backup(ctx, source, made.Tags) }); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoImage, err)
	}
	if failure != nil && stored.ID != "" { // the node's own disk has failed
		failure = errors.Join(failure, b.repo.Forget(ctx, []string{stored.ID}))
	}
	if failure != nil {
		return nil, failure
	}
	made.ID = b.repo.FullID(stored)
	if made.ID == "" {
		return b.repo.Snapshots(ctx)
	}
	return append(slices.Clone(earlier), made), nil
}

// captureAll returns an image in a directory that has a copy of every file, or errNoImage if they are too many or
// large.
func (b *backup) captureAll(ctx context.Context, dir string) (*treecopy.Image, error) {
	var always treecopy.Checkpoint
	trees := b.trees(b.directories)
	room, err := treecopy.ImageRoom(dir)
	if err != nil {
		return nil, err
	}
	small := treecopy.Size{Entries: smallEntries, Bytes: min(smallBytes, room.Bytes)}
	if size, err := b.measureChanges(ctx, always, small.Entries, trees); err != nil || !size.Within(small) {
		return nil, errNoImage
	}
	image, err := always.NewImage(dir, small, trees)
	if err != nil {
		return nil, err
	}
	limit, _ := b.pauseLimit(0, 0) // it always fits
	return image, b.capture(ctx, image, limit)
}
