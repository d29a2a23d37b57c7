package agent

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ImagesKeptWhenLow returns those of some digests and tags whose images a node that is low on space must keep: the ones
// that the swarm refers to, or all unless the swarm has auto-prune on.
func (a *Agent) ImagesKeptWhenLow(ctx context.Context, names []string) ([]string, error) {
	leader, err := a.imagesClient()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := leader.Needed(ctx, &skepv1.NeededImagesRequest{Digests: names, Referenced: true})
	if !resp.GetAutoPrune() {
		return names, wire.FromStatus(err)
	}
	return resp.GetDigests(), nil
}
