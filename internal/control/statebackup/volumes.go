package statebackup

import (
	"fmt"
	"io"
	"math"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// RecordVolumes completes the volume records of a restored state from its tasks, and notes that the nodes may be ahead of
// them. It must run before Adapt, which removes the nodes that the records name.
func RecordVolumes(state *api.Snapshot, index uint64, random io.Reader, now time.Time) error {
	s := store.Decode(state.GetStore(), index)
	tx := store.Begin(s, index, now)
	for service := range s.Services() {
		if _, err := volumes.Observe(tx.Snapshot(), service, now).Save(tx, random, math.MaxInt); err != nil {
			return fmt.Errorf("record the volumes of service %s: %w", model.NameOf(service), err)
		}
	}
	if err := volumes.MarkRestored(tx, random); err != nil {
		return fmt.Errorf("record the volumes of the restored state: %w", err)
	}
	state.Store = store.Encode(tx.Commit(index))
	return nil
}
