package volumes

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// This file verifies the sealed standby copies in the background.

const (
	// scrubRate is how many bytes are read per second, over all standbys. Each file counts as scrubFileCost more.
	scrubRate     = 16 << 20
	scrubFileCost = 16 << 10
	// scrubTurn is for how long one copy is read while the others wait.
	scrubTurn = time.Minute
	// After a pass, a copy is left alone for scrubRestFactor times as long as that took, within the bounds.
	scrubRestFactor            = 100
	minScrubRest, maxScrubRest = time.Minute, 24 * time.Hour
	// scrubRetry is the delay after a pass has failed.
	scrubRetry = 10 * time.Minute
)

var errTurnEnded = errors.New("it is the turn of another copy")

// scrubber has the state of the background verification. One goroutine owns it.
type scrubber struct {
	*Store

	passes map[volumeCopy]*scrubPass
}

// scrubPass is the verification of one copy. Rounds alternate between two directories, so a long pass continues whenever
// its directory is sealed again.
type scrubPass struct {
	progress treecopy.Verification
	// due is when it continues, and took for how long it has been reading.
	due  time.Time
	took time.Duration
}

// ScrubStandbys verifies the sealed standby copies again and again, until ctx ends. Without any, it has no timer.
func (s *Store) ScrubStandbys(ctx context.Context) error {
	b := &scrubber{Store: s, passes: map[volumeCopy]*scrubPass{}}
	for {
		var alarm <-chan time.Time
		if c, seal, found := b.next(); found {
			wait := time.Until(b.passes[c].due)
			if wait <= 0 {
				b.turn(ctx, c, seal)
			}
			alarm = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.sealed:
		case <-alarm:
		}
	}
}

// standbyDirs returns the directories that may be those of standbys.
func (s *Store) standbyDirs() (dirs []string) {
	entries, _ := os.ReadDir(filepath.Join(s.cfg.Dir, transfersDir)) // it may not exist
	for _, e := range entries {
		if validID.MatchString(e.Name()) {
			dirs = append(dirs, filepath.Join(s.cfg.Dir, transfersDir, e.Name()))
		}
	}
	return dirs
}

// next returns the sealed copy whose pass is due first.
func (b *scrubber) next() (first volumeCopy, itsSeal *skepv1.StandbySeal, found bool) {
	dirs := b.standbyDirs()
	maps.DeleteFunc(b.passes, func(c volumeCopy, _ *scrubPass) bool { return !slices.Contains(dirs, c.standby) })
	for _, dir := range dirs {
		seal, _ := readSeal(dir) // rounds and failovers report the error
		for _, c := range sealedCopies(dir, seal) {
			if !c.hasManifest(seal) {
				continue
			}
			if b.passes[c] == nil {
				b.passes[c] = new(scrubPass)
			}
			if !found || b.passes[c].due.Before(b.passes[first].due) {
				first, itsSeal, found = c, seal, true
			}
		}
	}
	return first, itsSeal, found
}

// turn continues the pass of a copy, and sets when it is due again.
func (b *scrubber) turn(ctx context.Context, c volumeCopy, seal *skepv1.StandbySeal) {
	p, began := b.passes[c], time.Now()
	p.progress.Names, p.progress.Contents, p.progress.Uncached = true, true, true
	p.progress.Pace = scrubPace(ctx)
	p.progress.Damaged = func(path string) error {
		err := b.recordDamage(ctx, c, seal, path)
		if err == nil { // the other directory is on the same disk, and is sealed next
			delete(b.passes, volumeCopy{c.standby, 1 - c.directory, c.volume})
		}
		return err
	}
	manifest, err := c.readManifest(seal)
	if err == nil {
		err = manifest.Verify(ctx, c.data(), &p.progress)
	}
	p.due, p.took = time.Now(), p.took+time.Since(began)
	switch {
	case err == nil, errors.Is(err, errTooDamaged):
		*p = scrubPass{due: p.due.Add(min(max(scrubRestFactor*p.took, minScrubRest), maxScrubRest))}
	case ctx.Err() == nil && !errors.Is(err, errTurnEnded) && !errors.Is(err, errStandbyChanged):
		b.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "standby copy not verified", slog.String("volume", c.volume), slog.Any("error", err))
		p.due = p.due.Add(scrubRetry)
	}
}

// scrubPace returns a treecopy.Verification.Pace that keeps one turn below scrubRate, and ends it.
func scrubPace(ctx context.Context) func(bytes uint64) error {
	const shortestSleep = 50 * time.Millisecond
	var owed, slept time.Duration
	return func(bytes uint64) error {
		if slept >= scrubTurn {
			return errTurnEnded
		}
		if bytes == 0 {
			bytes = scrubFileCost
		}
		owed += time.Duration(bytes) * time.Second / scrubRate
		if owed < shortestSleep {
			return nil
		}
		err := backoff.Sleep(ctx, owed)
		owed, slept = 0, slept+owed
		return err
	}
}

// DamagedStandbys implements runtime.Standbys.
func (s *Store) DamagedStandbys() (dirs []string) {
	for _, dir := range s.standbyDirs() {
		seal, _ := readSeal(dir) // rounds and failovers report the error
		if slices.ContainsFunc(sealedCopies(dir, seal), func(c volumeCopy) bool { return c.hasManifest(seal) && c.checkUndamaged() != nil }) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
