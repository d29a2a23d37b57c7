package statebackup

import (
	"fmt"
	"io"
	"math"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// RecordVolumes brings the volume records of a restored state to a level, and notes that the nodes may be ahead of
// them. It must run before Adapt, which removes the nodes that the records name. The state's only manager will be the
// caller, so its level can rise at once.
func RecordVolumes(state *api.Snapshot, index uint64, level feature.Level, random io.Reader, now time.Time) error {
	s := store.Decode(state.GetStore(), index)
	tx := store.Begin(s, index, now)
	to := feature.LevelSafety
	if level >= feature.LevelVolumes {
		to = feature.LevelVolumes
	}
	if err := tx.RaiseLevel(random, to, feature.SinceVersion(to)); err != nil {
		return fmt.Errorf("raise the level of the restored state: %w", err)
	}
	if volumes.Convertible(tx.Snapshot()) {
		if err := volumes.Convert(tx, random, math.MaxInt); err != nil {
			return fmt.Errorf("convert the volume records of the restored state: %w", err)
		}
	}
	for service := range s.Services() {
		if _, err := volumes.Observe(tx.Snapshot(), service, now).Save(tx, random, math.MaxInt); err != nil {
			return fmt.Errorf("record the volumes of service %s: %w", model.NameOf(service), err)
		}
	}
	if to == feature.LevelVolumes {
		if err := volumes.MarkRestored(tx, random); err != nil {
			return fmt.Errorf("record the volumes of the restored state: %w", err)
		}
	}
	state.Store = store.Encode(tx.Commit(index))
	return nil
}
