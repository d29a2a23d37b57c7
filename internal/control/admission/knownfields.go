package admission

import (
	"context"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkKnownFields rejects settings that a newer manager has passed on and that this leader does not know. Otherwise the
// request would succeed but have no effect.
func checkKnownFields(_ context.Context, _ *store.Snapshot, e model.Event) error {
	if e.New == nil {
		return nil
	}
	in := feature.UnknownFields(e.New)
	if in == "" || e.Old != nil && feature.UnknownFields(e.Old) != "" {
		return nil
	}
	return model.Errorf(model.Precondition,
		"the swarm's leader runs an older version of Skep, which does not support a setting of this %s (in %s): "+
			"upgrade all managers, or leave the setting out", e.Table, in)
}
