package copier

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// rememberFor is how long the sources of a layer are kept after its last download. By then the nodes have unpacked
	// it, and their tasks show that they have the image.
	rememberFor = 5 * time.Minute
	// maxLayers limits the layers whose sources are kept, since a node can name any digest.
	maxLayers = 4096
	// maxOffers is how many nodes are asked to serve a download, each for at most offerTimeout.
	maxOffers    = 3
	offerTimeout = 2 * time.Second
)

// layerOf names a layer of one image. Nodes with different access to the image do not share it.
type layerOf struct {
	image, layer string
	access       imagecopies.Access
}

// layers holds the sources of the layers that nodes have downloaded recently.
type layers struct {
	mu  sync.Mutex
	all map[layerOf]*layer
}

type layer struct {
	imagecopies.Sources

	downloads int
	idleSince time.Time
}

// Locate implements skepv1.ImagesServer.
func (c *Copier) Locate(req *skepv1.LocateLayerRequest, stream skepv1.Images_LocateServer) error {
	ctx := stream.Context()
	nodeID, _, err := c.cfg.Caller(ctx)
	if err != nil {
		return err
	}
	if err := digest.Digest(req.GetLayer()).Validate(); err != nil {
		return model.Errorf(model.Invalid, "layer of image %s: %w", req.GetImage(), err)
	}
	s := c.cfg.State.View()
	if req.GetImage() == "" || !c.may(s, nodeID, req.GetImage()) {
		return model.Errorf(model.Denied, "node %s has no task of image %s", nodeID, req.GetImage())
	}
	source, end, err := c.assign(ctx, s, nodeID, req)
	if err != nil {
		return err
	}
	defer end()
	if err := stream.Send(source); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// assign returns a source that is ready to serve a node until ctx ends, or the origin. Call end when the download is over.
func (c *Copier) assign(
	ctx context.Context, s *store.Snapshot, nodeID string, req *skepv1.LocateLayerRequest,
) (_ *skepv1.LayerSource, end func(), _ error) {
	req, end = proto.CloneOf(req), func() {}
	for attempt := 1; ; attempt++ {
		d, next, err := c.layers.start(s, nodeID, req)
		if end(); err != nil {
			return nil, nil, err
		}
		end = next
		if d.From() == "" {
			return new(skepv1.LayerSource), end, nil
		}
		err = c.offer(ctx, d.From(), &skepv1.LayerOffer{Image: req.GetImage(), Layer: req.GetLayer(), NodeId: nodeID})
		if err == nil {
			return &skepv1.LayerSource{NodeId: d.From(), Addr: imagespec.PeerAddr(s.Node(d.From())), Depth: uint32(d.Depth)}, end, nil
		}
		if ctx.Err() != nil {
			end()
			return nil, nil, ctx.Err()
		}
		c.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "node cannot serve a layer", slog.String("node_id", d.From()), slog.Any("error", err))
		req.FailedNodeIds, req.FromOrigin = append(req.FailedNodeIds, d.From()), attempt == maxOffers
	}
}

// offer makes a node serve a layer to another until ctx ends.
func (c *Copier) offer(ctx context.Context, nodeID string, offer *skepv1.LayerOffer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer time.AfterFunc(offerTimeout, cancel).Stop()
	result := make(chan error, 1)
	report := func(err error) {
		select {
		case result <- err:
		default:
		}
	}
	go func() {
		defer cancel()
		err := c.call(ctx, nodeID, &skepv1.ImageCall{Offer: offer}, func(*skepv1.ImageFilePart) error {
			report(nil)
			return nil
		})
		report(cmp.Or(err, io.ErrUnexpectedEOF))
	}()
	return <-result
}

// start assigns a source to a node. Call end when its download is over.
func (ls *layers) start(s *store.Snapshot, nodeID string, req *skepv1.LocateLayerRequest) (_ *imagecopies.Download, end func(), _ error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l, err := ls.get(s, layerOf{req.GetImage(), req.GetLayer(), access(s, nodeID, req.GetImage())})
	if err != nil {
		return nil, nil, err
	}
	asker := s.Node(nodeID)
	l.Add(nodeID, asker.GetRole() == api.NodeRole_MANAGER)
	d := l.Start(nodeID, req.GetFailedNodeIds(), func(id string) bool { return !req.GetFromOrigin() && canServe(s.Node(id), asker) })
	l.downloads++
	return d, func() {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		l.End(d)
		l.downloads--
		l.idleSince = time.Now()
	}, nil
}

// get returns the sources of a layer. At first they are the nodes that have its image. Callers hold mu.
func (ls *layers) get(s *store.Snapshot, key layerOf) (*layer, error) {
	expired := func(_ layerOf, l *layer) bool { return l.downloads == 0 && time.Since(l.idleSince) > rememberFor }
	if l := ls.all[key]; l != nil && !expired(key, l) {
		return l, nil
	}
	if maps.DeleteFunc(ls.all, expired); len(ls.all) >= maxLayers {
		return nil, model.Errorf(model.Exhausted, "the swarm is distributing %d layers already", maxLayers)
	}
	l := new(layer)
	for _, id := range imagecopies.Holders(s, key.image, key.access) {
		l.Add(id, s.Node(id).GetRole() == api.NodeRole_MANAGER)
	}
	ls.all[key] = l
	return l, nil
}

// canServe reports whether a node can be the source of another. On another architecture, an image has other layers.
func canServe(n, asker *api.Node) bool {
	return imagecopies.Up(n) && imagespec.PeerAddr(n) != "" &&
		n.GetDescription().GetPlatform().GetArchitecture() == asker.GetDescription().GetPlatform().GetArchitecture()
}
