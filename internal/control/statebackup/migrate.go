package statebackup

import (
	"fmt"
	"io"
	"math"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/store"
)

// Migrate runs the migrations that the state of a backup lacks. It precedes every other change of that state.
func Migrate(state *api.Snapshot, index uint64, random io.Reader, now time.Time) error {
	s := store.Decode(state.GetStore(), index)
	for migrate.Pending(s) {
		tx := store.Begin(s, index, now)
		if err := migrate.Next(tx, random, math.MaxInt); err != nil {
			return fmt.Errorf("upgrade the restored state: %w", err)
		}
		s = tx.Commit(index)
	}
	state.Store = store.Encode(s)
	return nil
}
