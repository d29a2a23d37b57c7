package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkFollow refuses a change after which a service can no longer follow a tag as its label asks.
func checkFollow(ctx context.Context, _ *store.Snapshot, old, service *api.Service) error {
	if err := autoupdate.Check(service.GetSpec()); err != nil && !restores(ctx) && autoupdate.Check(old.GetSpec()) == nil {
		return model.Invalidf("service %s: %v", model.NameOf(service), err)
	}
	return nil
}
