package statebackup

import (
	"fmt"
	"io"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

// ResetSchedules makes the schedules in a restored state count from now, so that no run is repeated.
func ResetSchedules(state *api.Snapshot, index uint64, random io.Reader, now time.Time) error {
	tx := store.Begin(store.Decode(state.GetStore(), index), index, now)
	if err := jobs.Restore(tx, random, now); err != nil {
		return fmt.Errorf("reset the schedules of jobs: %w", err)
	}
	if !tx.Empty() {
		state.Store = store.Encode(tx.Commit(index))
	}
	return nil
}
