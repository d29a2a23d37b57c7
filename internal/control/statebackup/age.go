package statebackup

import (
	"fmt"
	"io"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/store"
)

// RecordAge notes in a restored state when it was saved, so that the restore of a volume can warn of newer data.
func RecordAge(state *api.Snapshot, info Info, random io.Reader, now time.Time) error {
	tx := store.Begin(store.Decode(state.GetStore(), info.Index), info.Index, now)
	if err := restores.MarkState(tx, random, info.CreatedAt); err != nil {
		return fmt.Errorf("record the age of the restored state: %w", err)
	}
	state.Store = store.Encode(tx.Commit(info.Index))
	return nil
}
