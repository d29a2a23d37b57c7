package deploylogs

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// maxBytes bounds the logs of a manager. The oldest are deleted first.
	maxBytes = 256 << 20
	// replayTime is how long the state of a manager that has started may lack summaries, because it replays its raft log.
	replayTime = 10 * time.Minute
)

// Run deletes the logs that are no longer needed whenever a summary changes, until ctx ends.
func (s *Store) Run(ctx context.Context, state replica.State, log *slog.Logger) {
	began := time.Now()
	for at, isDue := state.Follow(), true; ; {
		if isDue {
			if err := s.prune(state.View, maxBytes, time.Since(began) > replayTime); err != nil {
				log.Warn("cannot delete old logs of deployments", slog.Any("error", err))
			}
		}
		events, reset, err := at.Next(ctx)
		if err != nil {
			return
		}
		isDue = reset || slices.ContainsFunc(events, deployments.Histories().Concerns)
	}
}

// prune deletes the oldest logs beyond a size. If the state is current, it also deletes those that no summary places here.
func (s *Store) prune(view func() *store.Snapshot, limit int64, isCurrent bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.appended, func(_ string, at time.Time) bool { return time.Since(at) > time.Hour })
	entries, err := os.ReadDir(s.Dir)
	if len(entries) == 0 {
		return ignoreMissing(err)
	}
	isNamed := map[string]bool{}
	for _, d := range deployments.AllSummaries(view()) { // a log is written only after its summary
		isNamed[fileName(d)] = d.GetLogNodeId() == s.NodeID
	}
	var files []fs.FileInfo
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	var errs []error
	for _, f := range files {
		isNeeded := isNamed[f.Name()] || !isCurrent
		if isNeeded {
			limit -= f.Size()
		}
		if !isNeeded || limit < 0 {
			errs = append(errs, ignoreMissing(os.Remove(filepath.Join(s.Dir, f.Name()))))
		}
	}
	return errors.Join(errs...)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
