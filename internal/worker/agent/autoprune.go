package agent

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// AutoPruneMode asks the leader what this node is to remove by itself. After an error, that is nothing.
func (a *Agent) AutoPruneMode(ctx context.Context) (runtime.AutoPruneMode, error) {
	leader, err := a.imagesClient()
	if err != nil {
		return runtime.AutoPruneOff, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	switch resp, err := leader.Needed(ctx, &skepv1.NeededImagesRequest{Referenced: true}); {
	case !resp.GetAutoPrune():
		return runtime.AutoPruneOff, wire.FromStatus(err)
	case resp.GetPruneEarly():
		return runtime.AutoPruneEarly, nil
	default:
		return runtime.AutoPrunePulled, nil
	}
}
