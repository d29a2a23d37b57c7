package layers

import (
	"context"
	"io"
	"sync"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Server implements skepv1.LayersServer. Its exported fields are required.
type Server struct {
	skepv1.UnimplementedLayersServer

	// Caller returns the node that made a call.
	Caller func(ctx context.Context) (nodeID, addr string, err error)
	// File is runtime.ImageSharer's LayerFile.
	File func(ctx context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error)

	mu     sync.Mutex
	offers map[offer]int
}

type offer struct{ image, layer, nodeID string }

// Offer lets a node start downloads of a layer until withdraw is called. Only the leader may decide that: a worker
// knows nothing of other nodes' tasks.
func (s *Server) Offer(o *skepv1.LayerOffer) (withdraw func()) {
	key := offer{o.GetImage(), o.GetLayer(), o.GetNodeId()}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.offers == nil {
		s.offers = map[offer]int{}
	}
	s.offers[key]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.offers[key]--
		if s.offers[key] == 0 {
			delete(s.offers, key)
		}
	}
}

// Open implements skepv1.LayersServer.
func (s *Server) Open(req *skepv1.OpenImageFileRequest, stream skepv1.Layers_OpenServer) error {
	ctx := stream.Context()
	nodeID, _, err := s.Caller(ctx)
	if err != nil {
		return err
	}
	s.mu.Lock()
	offered := s.offers[offer{req.GetImage(), req.GetFile(), nodeID}] > 0
	s.mu.Unlock()
	if !offered {
		return model.Errorf(model.Denied, "the leader has not assigned layer %s to node %s", req.GetFile(), nodeID)
	}
	d, r, err := s.File(ctx, req.GetImage(), req.GetFile(), req.GetOffset())
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }() // only read from
	return Send(ctx, d, r, stream.Send)
}
