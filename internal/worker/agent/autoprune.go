package agent

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// AutoPrunes asks the leader whether this node is to remove images by itself. After an error, it is not.
func (a *Agent) AutoPrunes(ctx context.Context) (bool, error) {
	leader, err := a.imagesClient()
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := leader.Needed(ctx, &skepv1.NeededImagesRequest{Referenced: true})
	return resp.GetAutoPrune(), wire.FromStatus(err)
}
