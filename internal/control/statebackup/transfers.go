package statebackup

import (
	"fmt"
	"io"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
)

// ForgetTransfers removes the moves and restores of volumes from a restored state, so that none is resumed or undone.
func ForgetTransfers(state *api.Snapshot, index uint64, random io.Reader, now time.Time) error {
	tx := store.Begin(store.Decode(state.GetStore(), index), index, now)
	if err := transfers.Forget(tx, random); err != nil {
		return fmt.Errorf("forget the transfers of volumes: %w", err)
	}
	if !tx.Empty() {
		state.Store = store.Encode(tx.Commit(index))
	}
	return nil
}
