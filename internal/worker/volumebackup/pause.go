package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/quiesce"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// This file decides what happens during a pause, and for how long.

// shortPauses is how many images a backup tries. Each that is outdated costs a pass.
const shortPauses = 3

// What a pass is assumed to take if nothing has changed.
const (
	passOverhead = 2 * time.Second
	fileOverhead = 20 * time.Microsecond
)

// minRead is the least that the first pass counts as having read. The time for less says nothing about its speed.
const minRead = 16 << 20

// pauseError is the error of a pause that has reached its limit, or that was not begun because it would.
type pauseError struct {
	// what has happened, in a sentence without a full stop.
	what string
	// isExtensible is set if a label can raise the limit.
	isExtensible bool
}

func (e pauseError) Error() string {
	text := fmt.Sprintf("%s. Back up a database with a dump instead: set the label %s to a command that prints it, "+
		"and list the path of its files in %s", e.what, volumespec.BackupDumpLabel, backups.ExcludeLabel)
	if e.isExtensible {
		text += ". To allow a longer pause, set " + backups.ModeLabel + " to pause"
	}
	return text
}

// firstPass describes the pass that was made while the containers ran.
type firstPass struct {
	// checkpoint precedes it.
	checkpoint treecopy.Checkpoint
	files      uint64
	took       time.Duration
	// complete is false if files have vanished.
	complete bool
	// isRepeated is set if it has followed another.
	isRepeated bool
}

// estimate returns how long a pass takes that reads changed bytes, given those that the first pass has read.
func (p firstPass) estimate(read, changed int64) time.Duration {
	overhead := min(p.took, passOverhead+time.Duration(p.files)*fileOverhead)
	return overhead + time.Duration(min(float64(p.took-overhead)*float64(changed)/float64(max(read, minRead)), math.MaxInt64/8))
}

// pauseLimit returns the limit of a pause, and whether one with an estimate may begin. If the leader has set no
// limit, it follows from the time of the first pass. A mode that a label has chosen always runs, and gets the time
// that it needs.
func (b *backup) pauseLimit(firstPass, estimate time.Duration) (limit time.Duration, fits bool) {
	isModeWritten, expected := b.order.GetLabels()[backups.ModeLabel] != "", firstPass
	if isModeWritten {
		expected = max(firstPass, estimate)
	}
	ordered := time.Duration(b.order.GetPauseLimitMillis()) * time.Millisecond
	limit = cmp.Or(ordered, min(time.Minute+3*expected, holdLimit).Round(time.Second))
	return limit, isModeWritten || estimate <= limit
}

// whilePaused stores the places as they are during a pause of their containers.
//
// It only captures the changes during the pause, and restic reads that image afterwards. If there is no room for one,
// or if each is outdated before restic has read it, restic reads the places during a pause.
func (b *backup) whilePaused(ctx context.Context, first firstPass) error {
	var err error
	var passes []time.Duration
	for len(passes) < shortPauses {
		var took time.Duration
		took, err = b.shortPause(ctx, first, len(passes) > 0)
		if !errors.Is(err, errOutdated) {
			break
		}
		passes = append(passes, took)
	}
	switch {
	case ctx.Err() != nil || !errors.Is(err, errOutdated) && !errors.Is(err, errNoImage):
		return err
	case len(passes) == 0:
		return b.longPause(ctx, first, 0, err)
	default:
		return b.longPause(ctx, first, slices.Min(passes), err)
	}
}

// longPause makes a pass during a pause, unless that would exceed its limit. The pass takes no less than atLeast.
// reason is why there is no image.
func (b *backup) longPause(ctx context.Context, first firstPass, atLeast time.Duration, reason error) error {
	read, err := b.measureChanges(ctx, b.parentCheckpoint, math.MaxInt, b.trees(b.directories))
	if err != nil {
		return err
	}
	changed, err := b.measureChanges(ctx, first.checkpoint, math.MaxInt, b.trees(b.written()))
	if err != nil {
		return err
	}
	writers, err := b.volumes().Writers(ctx)
	if err != nil {
		return err
	}
	estimate := max(atLeast, first.estimate(read.Bytes, changed.Bytes))
	limit, fits := b.pauseLimit(first.took, estimate)
	pauses := slices.ContainsFunc(writers, func(c *container.InspectResponse) bool { return c.State.Running })
	isTooLong := pauses && !fits
	if isTooLong && !first.isRepeated && atLeast == 0 {
		repeated, err := b.repeatPass(ctx, first)
		if err != nil {
			return err
		}
		return b.longPause(ctx, repeated, 0, reason)
	}
	if isTooLong {
		return pauseError{isExtensible: true, what: fmt.Sprintf("the service was not paused to store %s of changed files, because that "+
			"would take about %s, and the limit is %s (%v)", units.HumanSize(float64(changed.Bytes)), estimate.Round(time.Second), limit, reason)}
	}
	if _, err := b.touch(ctx, first.checkpoint); err != nil {
		return err
	}
	return b.withHooks(ctx, func(ctx context.Context) error { return b.pause(ctx, limit, b.pass) })
}

// repeatPass makes another pass while the containers run. The first may have spent most of its time on uploading the
// changes of a day, and then says little about the time for reading the same files again.
func (b *backup) repeatPass(ctx context.Context, first firstPass) (firstPass, error) {
	if _, err := b.touch(ctx, first.checkpoint); err != nil {
		return first, err
	}
	if err := backoff.Sleep(ctx, treecopy.SettleTime); err != nil {
		return first, err
	}
	checkpoint, err := b.newCheckpoint()
	if err != nil {
		return first, err
	}
	b.parentCheckpoint = first.checkpoint
	repeated, err := b.livePass(ctx, checkpoint)
	repeated.isRepeated = true
	return repeated, err
}

// livePass makes a pass while the containers run, after a checkpoint.
func (b *backup) livePass(ctx context.Context, checkpoint treecopy.Checkpoint) (firstPass, error) {
	began := time.Now()
	err := b.pass(ctx)
	pass := firstPass{checkpoint: checkpoint, files: b.files, took: time.Since(began), complete: err == nil}
	if b.snapshot != "" && errors.Is(err, restic.ErrIncomplete) { // files in use may vanish
		return pass, nil
	}
	return pass, err
}

// pause calls read while no container writes to the places.
func (b *backup) pause(ctx context.Context, limit time.Duration, read func(context.Context) error) error {
	var failure error
	paused, err := b.volumes().Pause(ctx, limit, func(ctx context.Context) error {
		failure = read(ctx)
		return failure
	})
	b.paused = max(b.paused, paused)
	if !errors.Is(err, quiesce.ErrLimit) {
		return err
	}
	what := fmt.Sprintf("the changed files were not read within %s of pausing, so the service has resumed", limit)
	if interrupted, ok := errors.AsType[*restic.InterruptedError](failure); ok && interrupted.Message != "" {
		what += " (restic reported: " + interrupted.Message + ")"
	}
	return pauseError{what: what, isExtensible: b.order.GetLabels()[backups.ModeLabel] == ""}
}
