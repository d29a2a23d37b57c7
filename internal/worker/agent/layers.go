package agent

import (
	"context"
	"io"

	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Peers is a node's direct connection to other nodes, for image layers and volumes.
type Peers interface {
	// Connect returns an established connection to a node.
	Connect(ctx context.Context, addr, nodeID string) (*grpc.ClientConn, error)
	// Offer serves a layer to a node until withdraw is called.
	Offer(ctx context.Context, offer *skepv1.LayerOffer) (withdraw func(), err error)
	// AwaitVolume is volumepeer.Server's Await.
	AwaitVolume(ctx context.Context, peer *skepv1.VolumePeer, ready func() error, receive func(*volumecall.Conn) error) error
}

// offerLayer serves a layer to a node until ctx ends. It calls ready once that node can connect.
func (a *Agent) offerLayer(ctx context.Context, offer *skepv1.LayerOffer, ready func() error) error {
	if a.cfg.Peers == nil {
		return model.Errorf(model.Unimplemented, "this node does not share layers")
	}
	withdraw, err := a.cfg.Peers.Offer(ctx, offer)
	if err != nil {
		return err
	}
	defer withdraw()
	if err := ready(); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// fetchLayers calls fetch with a source for the layers of an image: other nodes if possible, else their origin.
func (a *Agent) fetchLayers(ctx context.Context, image string, fetch func(runtime.LayerSource) error) error {
	if a.layers != nil {
		return a.layers.Fetch(ctx, image, fetch)
	}
	return fetch(func(_ context.Context, _ ocispec.Descriptor, offset int64, origin runtime.LayerOrigin) (io.ReadCloser, error) {
		return origin(offset)
	})
}

// sharingPuller is an agent's Puller. For a reference with a digest, it takes the layers from other nodes if it can.
// The manifest comes from the registry.
type sharingPuller struct {
	Puller

	agent *Agent
}

// Pull implements Puller.
func (p sharingPuller) Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	image := imagecopies.Digest(ref)
	if image == "" || platform != "" || p.agent.layers == nil {
		return p.Puller.Pull(ctx, ref, platform, auth, progress)
	}
	return p.agent.layers.Fetch(ctx, image, func(via runtime.LayerSource) error {
		return p.agent.cfg.Engine.PullVia(ctx, ref, auth, via, progress)
	})
}
