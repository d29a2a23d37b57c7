package backup

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// RecordVolumes adds volume records to a state from before the swarm kept them. It must run before Adapt, which removes
// the nodes that the records name. The state's only manager will be the caller, so its level can rise at once.
func RecordVolumes(state *api.Snapshot, index uint64, random io.Reader, now time.Time) error {
	s := store.Decode(state.GetStore(), index)
	if s.Allows(model.LevelSafety) {
		return nil
	}
	tx := store.Begin(s, index, now)
	if err := tx.RaiseLevel(random, model.LevelSafety, model.SinceVersion(model.LevelSafety)); err != nil {
		return fmt.Errorf("raise the level of the restored state: %w", err)
	}
	for _, service := range slices.Collect(s.Services()) {
		if err := volumes.PutAll(tx, random, volumes.Observe(s, service, now)); err != nil {
			return fmt.Errorf("record the volumes of service %s: %w", model.NameOf(service), err)
		}
	}
	state.Store = store.Encode(tx.Commit(index))
	return nil
}
