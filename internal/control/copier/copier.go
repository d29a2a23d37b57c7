package copier

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
)

// atOnce limits the files that this manager relays concurrently, so that they do not saturate its network.
// Further requests wait.
const atOnce = 4

// Config is what a Copier works with. All fields must be set.
type Config struct {
	State replica.State
	// Caller returns the node that made a call.
	Caller func(ctx context.Context) (nodeID, addr string, err error)
	// Call connects to a node's handler for skepv1.ImageCall messages.
	Call func(ctx context.Context, nodeID string) (io.ReadWriteCloser, error)
	// Random is read for ids.
	Random io.Reader
	Log    *slog.Logger
}

// Copier implements skepv1.ImagesServer on the leader.
type Copier struct {
	skepv1.UnimplementedImagesServer

	cfg    Config
	slots  chan struct{}
	layers layers

	mu sync.Mutex // guards what follows
	// granted counts the transfers in progress that authorize a node to fetch an image without a task that uses it.
	granted map[grant]int
	// good is the node that last sent a file of an image, for images that were copied recently.
	good map[string]sender
	// lacks is a negative cache: until the given time, a node is assumed not to have an image.
	lacks map[grant]time.Time
}

// grant is one image for one node.
type grant struct{ image, nodeID string }

// sender is a node that is asked first for an image, until a time.
type sender struct {
	nodeID string
	until  time.Time
}

// preferFor is how long a node that sent a file of an image is asked first for the others.
const preferFor = 10 * time.Minute

// prefer records that a node sent a file of an image, and drops the expired records.
func (c *Copier) prefer(image, nodeID string) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.good, func(_ string, s sender) bool { return s.until.Before(now) })
	c.good[image] = sender{nodeID, now.Add(preferFor)}
}

// New returns a Copier.
func New(cfg Config) *Copier {
	return &Copier{
		cfg: cfg, slots: make(chan struct{}, atOnce), granted: map[grant]int{}, good: map[string]sender{}, lacks: map[grant]time.Time{},
		layers: layers{all: map[layerOf]*layer{}},
	}
}

// Keep implements skepv1.ImagesServer.
func (c *Copier) Keep(ctx context.Context, req *skepv1.KeepImageRequest) (*skepv1.KeepImageResponse, error) {
	nodeID, _, err := c.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	if err := digest.Digest(req.GetDigest()).Validate(); err != nil {
		return nil, model.Errorf(model.Invalid, "image %s: %w", req.GetName(), err)
	}
	if holder := req.GetNodeId(); holder != "" && !req.GetInRegistry() {
		err := c.pin(ctx, holder, req.GetName()+"@"+req.GetDigest())
		needsCopy := model.KindOf(err) == model.NotFound && imagecopies.Kept(c.cfg.State.View())[req.GetDigest()] != nil
		if needsCopy {
			return new(skepv1.KeepImageResponse), c.bring(ctx, imagecopies.Transfer{Digest: req.GetDigest(), Name: req.GetName(), NodeID: holder})
		}
		if err != nil {
			return nil, err
		}
		nodeID = holder
	}
	_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		if req.GetInRegistry() {
			return imagecopies.Forget(tx, c.cfg.Random, []string{req.GetDigest()})
		}
		return imagecopies.Keep(tx, c.cfg.Random, req.GetDigest(), req.GetName(), nodeID)
	})
	if err != nil {
		return nil, err
	}
	return new(skepv1.KeepImageResponse), nil
}

// Needed implements skepv1.ImagesServer.
func (c *Copier) Needed(ctx context.Context, req *skepv1.NeededImagesRequest) (*skepv1.NeededImagesResponse, error) {
	s, err := c.cfg.State.Read(ctx)
	if err != nil {
		return nil, err
	}
	if req.GetReferenced() {
		autoPrune, _ := imagecopies.AutoPrune(s)
		return &skepv1.NeededImagesResponse{
			Digests: imagecopies.Referenced(s, req.GetDigests()), Referenced: true, AutoPrune: autoPrune,
			PruneEarly: true, // for the workers of 1.2.0
		}, nil
	}
	resp := new(skepv1.NeededImagesResponse)
	for _, i := range imagecopies.Look(s, new(history.Images)).Images {
		if i.Used && slices.Contains(req.GetDigests(), i.Digest) {
			resp.Digests = append(resp.Digests, i.Digest)
		}
	}
	return resp, nil
}

// tasksOf returns the tasks that a node has, is about to get, or would get in a failover.
func tasksOf(s *store.Snapshot, nodeID string) []*api.Task {
	reserved := slices.DeleteFunc(slices.Clone(transfers.Reservations(s, "")), func(t *api.Task) bool { return t.GetNodeId() != nodeID })
	return slices.AppendSeq(append(reserved, standby.TasksOn(s, nodeID)...), s.TasksByNode(nodeID))
}

// access returns the name under which a node asks for an image, if that is private.
func access(s *store.Snapshot, nodeID, image string) imagecopies.Access {
	return imagecopies.AccessOf(s, tasksOf(s, nodeID), image)
}

// may reports whether a node may fetch an image: it has or is about to get a task that uses it, or it has a grant.
func (c *Copier) may(s *store.Snapshot, nodeID, image string) bool {
	if slices.ContainsFunc(tasksOf(s, nodeID), func(t *api.Task) bool { return imagecopies.Needs(t, image) }) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.granted[grant{image, nodeID}] > 0
}

// Open implements skepv1.ImagesServer.
func (c *Copier) Open(req *skepv1.OpenImageFileRequest, stream skepv1.Images_OpenServer) error {
	ctx := stream.Context()
	nodeID, _, err := c.cfg.Caller(ctx)
	if err != nil {
		return err
	}
	s, image := c.cfg.State.View(), req.GetImage()
	kept := imagecopies.Kept(s)[image]
	switch {
	case image == "" || !c.may(s, nodeID, image):
		return model.Errorf(model.Denied, "node %s has no task of image %s", nodeID, image)
	case kept == nil && req.GetOnlyKept():
		return model.Errorf(model.NotFound, "the swarm does not keep image %s", image)
	}
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	var unreachable []string
	for _, holder := range c.holders(s, image, nodeID, kept != nil) {
		begun, err := c.relay(ctx, holder, req, stream.Send)
		switch {
		case err == nil:
			c.prefer(image, holder)
			return nil
		case begun || ctx.Err() != nil:
			return err // the node asks for the rest
		case model.KindOf(err) == model.NotFound && req.GetFile() == image:
			c.lacking(ctx, image, holder)
		case model.KindOf(err) == model.NotFound: // it may have the image, but for another platform
		default:
			unreachable = append(unreachable, s.Node(holder).GetDescription().GetHostname())
			c.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "node did not send an image", slog.String("node_id", holder),
				slog.String("image", image), slog.Any("error", err))
		}
	}
	if kept == nil {
		return model.Errorf(model.NotFound, "no other node that can be reached has the image")
	}
	if req.GetFile() != image && len(unreachable) == 0 {
		return model.Errorf(model.Unavailable, "No such image: %s@%s is in no registry, and other nodes have it only in part, "+
			"or for another platform: load it with `skep load` on a node of this platform", kept.GetName(), image)
	}
	return missing(s, image, kept, unreachable)
}

// missing returns the error, with advice, for a kept image that no node can provide.
func missing(s *store.Snapshot, image string, kept *skepv1.KeptImage, unreachable []string) error {
	for _, id := range kept.GetNodeIds() {
		if n := s.Node(id); n != nil && !imagecopies.Up(n) {
			unreachable = append(unreachable, n.GetDescription().GetHostname())
		}
	}
	slices.Sort(unreachable)
	hope := ""
	if len(unreachable) > 0 {
		hope = ", or wait for " + strings.Join(slices.Compact(unreachable), ", ") + ", which may have it"
	}
	return model.Errorf(model.Unavailable,
		"No such image: %s@%s is in no registry, and no node that can be reached has it: load it with `skep load` on any node%s. "+
			"An image that was built again has another digest: deploy again to use it", kept.GetName(), image, hope)
}

// holders returns the nodes to ask for an image, the likeliest first. For a kept image it also lists the other
// nodes that are up, since a user may have loaded it again on any of them.
func (c *Copier) holders(s *store.Snapshot, image, asker string, kept bool) []string {
	list := imagecopies.Holders(s, image, access(s, asker, image))
	if kept {
		for n := range s.Nodes() {
			if imagecopies.Up(n) && imagespec.TakesImages(n.GetDescription()) && !slices.Contains(list, n.GetId()) {
				list = append(list, n.GetId())
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if good := c.good[image].nodeID; slices.Contains(list, good) {
		list = slices.Insert(slices.DeleteFunc(list, func(id string) bool { return id == good }), 0, good)
	}
	return slices.DeleteFunc(list, func(id string) bool { return id == asker || time.Now().Before(c.lacks[grant{image, id}]) })
}

// lackPause is how long a node is not asked again for an image that it did not have.
const lackPause = 30 * time.Second

// lacking notes that a node does not have an image.
func (c *Copier) lacking(ctx context.Context, image, nodeID string) {
	now := time.Now()
	c.mu.Lock()
	for g, until := range c.lacks {
		if until.Before(now) {
			delete(c.lacks, g)
		}
	}
	c.lacks[grant{image, nodeID}] = now.Add(lackPause)
	c.mu.Unlock()
	kept := imagecopies.Kept(c.cfg.State.View())[image]
	if !slices.Contains(kept.GetNodeIds(), nodeID) {
		return
	}
	if _, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error { return imagecopies.Lost(tx, c.cfg.Random, image, nodeID) }); err != nil {
		c.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "cannot record the loss of an image", slog.String("image", image), slog.Any("error", err))
	}
}
