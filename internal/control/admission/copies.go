package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkCopy keeps the services of a copy from the data and the secrets of its source, whichever client writes them, and
// in a rollback too. A fault that is already stored blocks no other change.
func checkCopy(_ context.Context, s *store.Snapshot, old, service *api.Service) error {
	c := stackcopies.OfService(s, service.GetSpec())
	if c == nil {
		return nil
	}
	stored := stackcopies.Faults(s, c, old.GetSpec())
	for _, why := range stackcopies.Faults(s, c, service.GetSpec()) {
		if !slices.Contains(stored, why) {
			return model.Invalidf("service %s: %s", model.NameOf(service), why)
		}
	}
	return nil
}
