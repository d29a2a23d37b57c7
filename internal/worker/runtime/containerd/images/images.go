package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// danglingName is a repository that we make up. containerd removes an image without a name, so one that
// has lost its last name gets one here, which users never see.
const danglingName = "dangling.skep.invalid/image"

// neverTaggedLabel is on such a name if the image had no other before it.
const neverTaggedLabel = "skep.never-tagged"

// Config is what a Store needs. Only RemoveUnused may be left out.
type Config struct {
	Client *ctd.Client
	// Namespace is containerd's, Snapshotter the one that unpacks images.
	Namespace, Snapshotter string
	// Users returns the containers of each image, by image id.
	Users func() map[string][]User
	// Publish publishes an event.
	Publish func(events.Message)
	// Unused are records of the kind that Unused returns.
	Unused *records.Bucket
	// Inventory are records of the kind that Inventory returns.
	Inventory *records.Bucket
	// RemoveUnused removes images from registries that no container has used for so long; zero keeps all.
	RemoveUnused time.Duration
	// Registries is the registry client.
	Registries *registries.Client
	// TempDir holds a copy of each layer that is downloading, for other nodes.
	TempDir string
	Log     *slog.Logger
}

// User is a container that was made from an image.
type User struct {
	ID      string
	Running bool
}

// Image holds the data derived from an image's immutable content.
type Image struct {
	// ID is the digest of the configuration.
	ID     string
	Config dockerspec.DockerOCIImage
	// Chain is the snapshot that holds all layers.
	Chain string

	target   ocispec.Descriptor
	manifest ocispec.Manifest
	index    string // see indexLabel
}

// namedImage is an image with its names, as users write them.
type namedImage struct {
	*Image
	tags    []string // name:tag
	digests []string // name@digest
	names   []string // containerd's names, the hidden one included
	updated time.Time
	// neverTagged is set if it was built or loaded without a name.
	neverTagged bool
	// targets are the manifests and indexes that names stand for, with these names. Builds make an index for each
	// result, also where the image is the same.
	targets map[digest.Digest][]string
}

// Store shows containerd's images as Docker's. It implements runtime.Images, runtime.ImageEditor
// and runtime.ImageSharer.
type Store struct {
	cfg      Config
	now      func() time.Time
	pulls    *pulls
	metadata metadataCache
	changed  chan struct{} // signaled when the inventory is out of date
	// repairing has a value while an image is unpacked again, or a layer is checked.
	repairing chan struct{}

	mu     sync.Mutex               // guards what follows
	known  map[digest.Digest]*Image // by target; dropped when the image is removed
	sizes  map[string]int64         // by chain
	needed runtime.NeededImages     // nil until KeepImages sets it
	// referenced is nil until KeepReferencedImages sets it.
	referenced runtime.NeededImages
	// autoPrune is nil until FollowAutoPrune sets it.
	autoPrune func(context.Context) (bool, error)
	waste     time.Time // when the last transfer failed, which may have left something; zero once that is removed
	leases    []string  // to be ended
	// checked are the times of the last checks of layers, by chain.
	checked map[string]time.Time
	// incoming are the layers of the images that are being downloaded.
	incoming map[layerOf]*incoming
}

var (
	_ runtime.Images      = (*Store)(nil)
	_ runtime.ImageEditor = (*Store)(nil)
	_ runtime.ImageSharer = (*Store)(nil)
)

// New returns the images of a containerd.
func New(cfg Config) *Store {
	return &Store{
		cfg: cfg, now: time.Now, pulls: newPulls(), changed: make(chan struct{}, 1), repairing: make(chan struct{}, 1),
		known: map[digest.Digest]*Image{}, sizes: map[string]int64{}, incoming: map[layerOf]*incoming{},
		checked: map[string]time.Time{},
	}
}

// ns gives ctx containerd's namespace.
func (s *Store) ns(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, s.cfg.Namespace)
}

// info reads an image's content for this machine's platform. A damaged image is removed and not found.
func (s *Store) info(ctx context.Context, target ocispec.Descriptor) (*Image, error) {
	s.mu.Lock()
	i := s.known[target.Digest]
	s.mu.Unlock()
	if i != nil {
		return i, nil
	}
	store := intact{s.cfg.Client.ContentStore()}
	m, err := images.Manifest(ctx, store, target, platforms.Default())
	if damage, ok := errors.AsType[*damagedError](err); ok {
		return nil, s.dropDamaged(ctx, target, damage)
	}
	if err != nil {
		return nil, fmt.Errorf("read image manifest: %w", err)
	}
	b, err := content.ReadBlob(ctx, store, m.Config)
	if damage, ok := errors.AsType[*damagedError](err); ok {
		return nil, s.dropDamaged(ctx, target, damage)
	}
	if err != nil {
		return nil, fmt.Errorf("read image configuration: %w", err)
	}
	i = &Image{ID: m.Config.Digest.String(), target: target, manifest: m}
	if err := json.Unmarshal(b, &i.Config); err != nil {
		return nil, fmt.Errorf("read image configuration: %w", err)
	}
	if stored, err := s.cfg.Client.ContentStore().Info(ctx, target.Digest); err == nil {
		i.index = stored.Labels[indexLabel]
	}
	i.Chain = identity.ChainID(i.Config.RootFS.DiffIDs).String()
	s.mu.Lock()
	s.known[target.Digest] = i
	s.mu.Unlock()
	return i, nil
}

// all returns every image that can be used here, by id.
func (s *Store) all(ctx context.Context) (map[string]*namedImage, error) {
	list, err := s.cfg.Client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	out := map[string]*namedImage{}
	for _, img := range list {
		i, err := s.info(ctx, img.Target)
		if errdefs.IsNotFound(err) || model.KindOf(err) == model.NotFound { // of another platform, being fetched, or damaged
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("image %s: %w", img.Name, err)
		}
		n := out[i.ID]
		if n == nil {
			n = &namedImage{Image: i, targets: map[digest.Digest][]string{}}
			out[i.ID] = n
		}
		n.add(img)
	}
	for _, n := range out {
		slices.Sort(n.tags)
		slices.Sort(n.digests)
	}
	return out, nil
}

func (n *namedImage) add(img images.Image) {
	n.names = append(n.names, img.Name)
	n.targets[img.Target.Digest] = append(n.targets[img.Target.Digest], img.Name)
	n.neverTagged = n.neverTagged || img.Labels[neverTaggedLabel] != ""
	if img.UpdatedAt.After(n.updated) {
		n.updated = img.UpdatedAt
	}
	named, err := reference.ParseNormalizedNamed(img.Name)
	if err != nil || named.Name() == danglingName {
		return
	}
	if tagged, ok := named.(reference.NamedTagged); ok {
		n.tags = append(n.tags, reference.FamiliarString(tagged))
	}
	with, err := reference.WithDigest(reference.TrimNamed(named), img.Target.Digest)
	if err == nil && !slices.Contains(n.digests, reference.FamiliarString(with)) {
		n.digests = append(n.digests, reference.FamiliarString(with))
	}
}

// Resolve finds an image by reference, id or id prefix.
func (s *Store) Resolve(ctx context.Context, ref string) (*Image, error) {
	if named, err := reference.ParseDockerRef(ref); err == nil {
		img, err := s.cfg.Client.ImageService().Get(ctx, named.String())
		if err == nil {
			return s.info(ctx, img.Target)
		}
		if !errdefs.IsNotFound(err) {
			return nil, fmt.Errorf("find image: %w", err)
		}
	}
	n, err := s.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	return n.Image, nil
}

// find finds an image with all its names.
func (s *Store) find(ctx context.Context, ref string) (*namedImage, error) {
	all, err := s.all(ctx)
	if err != nil {
		return nil, err
	}
	hex := strings.TrimPrefix(ref, "sha256:")
	if n := all["sha256:"+hex]; n != nil {
		return n, nil
	}
	for _, n := range all { // buildx calls an image by the digest of its manifest or index
		if names := n.targets[digest.Digest("sha256:"+hex)]; names != nil {
			return s.at(ctx, n, names[0])
		}
	}
	if named, err := reference.ParseDockerRef(ref); err == nil {
		want := reference.FamiliarString(named)
		for _, n := range all {
			hasTag := slices.Contains(n.tags, want) && slices.Contains(n.names, named.String()) // which only one image can have
			if hasTag || slices.Contains(n.digests, want) {
				return n, nil
			}
		}
	}
	var found *namedImage
	if len(hex) >= 4 {
		for id, n := range all {
			if strings.HasPrefix(id, "sha256:"+hex) {
				if found != nil {
					return nil, docker.NoSuchImage(ref)
				}
				found = n
			}
		}
	}
	if found == nil {
		return nil, docker.NoSuchImage(ref)
	}
	return found, nil
}

// at returns n as what one of its names stands for.
func (s *Store) at(ctx context.Context, n *namedImage, name string) (*namedImage, error) {
	img, err := s.cfg.Client.ImageService().Get(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("find image: %w", err)
	}
	i, err := s.info(ctx, img.Target)
	if err != nil {
		return nil, err
	}
	out := *n
	out.Image = i
	return &out, nil
}

// size returns the bytes that an image's layers take unpacked.
func (s *Store) size(ctx context.Context, i *Image) int64 {
	s.mu.Lock()
	n, ok := s.sizes[i.Chain]
	s.mu.Unlock()
	if ok {
		return n
	}
	sn := s.cfg.Client.SnapshotService(s.cfg.Snapshotter)
	for k := range i.Config.RootFS.DiffIDs {
		u, err := sn.Usage(ctx, identity.ChainID(i.Config.RootFS.DiffIDs[:k+1]).String())
		if err != nil {
			return -1 // not unpacked
		}
		n += u.Size
	}
	s.mu.Lock()
	s.sizes[i.Chain] = n
	s.mu.Unlock()
	return n
}

func (s *Store) drop(i *Image) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.known, i.target.Digest)
	delete(s.sizes, i.Chain)
	for _, layer := range (&namedImage{Image: i}).layers() {
		delete(s.checked, layer.String())
	}
}
