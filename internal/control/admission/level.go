package admission

import (
	"context"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkLevel rejects settings that the leader or another manager is too old to support. Otherwise the
// request would succeed but have no effect.
func checkLevel(_ context.Context, tx *store.Tx) error {
	for _, e := range tx.Events() {
		if e.New == nil {
			continue
		}
		if in := feature.UnknownFields(e.New); in != "" && (e.Old == nil || feature.UnknownFields(e.Old) == "") {
			return model.Errorf(model.Precondition,
				"the swarm's leader runs an older version of Skep, which does not support a setting of this %s (in %s): "+
					"upgrade all managers, or leave the setting out", e.Table, in)
		}
		level, field := feature.FieldLevel(e.New, feature.Levels())
		if tx.Snapshot().Allows(level) {
			continue
		}
		if had, _ := feature.FieldLevel(e.Old, feature.Levels()); had < level {
			return model.Errorf(model.Precondition,
				"not all managers support the setting %s of this %s: upgrade those that `skep status` names, or leave the setting out",
				field.Name(), e.Table)
		}
	}
	return nil
}
