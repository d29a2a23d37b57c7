package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// copyLabel is on images that came from other nodes.
const copyLabel = "skep.copy"

// ImageFile implements runtime.ImageSharer.
func (s *Store) ImageFile(ctx context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
	ctx = s.ns(ctx)
	var none ocispec.Descriptor
	named, err := s.cfg.Client.ImageService().List(ctx, "target.digest=="+image)
	if err != nil {
		return none, nil, fmt.Errorf("find image %s: %w", image, err)
	}
	if len(named) == 0 {
		return none, nil, model.Errorf(model.NotFound, "No such image: %s", image)
	}
	target := named[0].Target
	if file == image {
		if err := s.whole(ctx, target); err != nil {
			return none, nil, err
		}
	}
	d, err := s.fileOf(ctx, target, digest.Digest(file))
	if err != nil {
		return none, nil, err
	}
	if err := checkOffset(d, offset); err != nil {
		return none, nil, err
	}
	r, err := s.blobs(ctx).ReaderAt(ctx, d)
	if errdefs.IsNotFound(err) {
		return none, nil, model.Errorf(model.NotFound, "file %s of image %s is not here", file, image)
	}
	if err != nil {
		return none, nil, fmt.Errorf("read %s: %w", file, err)
	}
	out := &sharedFile{Reader: io.NewSectionReader(r, offset, r.Size()-offset), at: r}
	if offset == 0 {
		out.verifier = d.Digest.Verifier()
		out.damaged = func() error {
			return errors.Join(&damagedError{d.Digest, errChanged}, s.cfg.Client.ContentStore().Delete(ctx, d.Digest))
		}
	}
	return d, out, nil
}

func checkOffset(d ocispec.Descriptor, offset int64) error {
	if offset < 0 || offset > d.Size {
		return model.Errorf(model.Invalid, "file %s has %d bytes, but offset %d was requested", d.Digest, d.Size, offset)
	}
	return nil
}

// whole returns an error unless all blobs of the image for this platform are present.
func (s *Store) whole(ctx context.Context, target ocispec.Descriptor) error {
	i, err := s.info(ctx, target)
	if errdefs.IsNotFound(err) {
		return model.Errorf(model.NotFound, "image %s is not here for this platform", target.Digest)
	}
	if err != nil {
		return err
	}
	for _, layer := range i.manifest.Layers {
		if _, err := s.cfg.Client.ContentStore().Info(ctx, layer.Digest); errdefs.IsNotFound(err) {
			return model.Errorf(model.NotFound, "image %s lacks layer %s here", target.Digest, layer.Digest)
		} else if err != nil {
			return fmt.Errorf("find layer %s: %w", layer.Digest, err)
		}
	}
	return nil
}

// fileOf looks up a blob among an image's descriptors, so that naming an image gives no access to other blobs.
func (s *Store) fileOf(ctx context.Context, d ocispec.Descriptor, file digest.Digest) (ocispec.Descriptor, error) {
	if d.Digest == file {
		return d, nil
	}
	missing := model.Errorf(model.NotFound, "the image has no file %s here", file)
	if !images.IsIndexType(d.MediaType) && !images.IsManifestType(d.MediaType) {
		return d, missing
	}
	children, err := images.Children(ctx, intact{s.cfg.Client.ContentStore()}, d)
	if errdefs.IsNotFound(err) { // of another platform
		return d, missing
	}
	if err != nil {
		return d, fmt.Errorf("read %s: %w", d.Digest, err)
	}
	for _, child := range children {
		found, err := s.fileOf(ctx, child, file)
		if err == nil || model.KindOf(err) != model.NotFound {
			return found, err
		}
	}
	return d, missing
}

// sharedFile verifies a blob's digest while it is read. A corrupt blob is deleted, so that the next request for it
// goes to another node.
type sharedFile struct {
	io.Reader

	at       content.ReaderAt
	verifier digest.Verifier // nil if the file is not read from its start
	damaged  func() error
}

func (f *sharedFile) Read(p []byte) (int, error) {
	n, err := f.Reader.Read(p)
	if f.verifier == nil {
		return n, err
	}
	_, _ = f.verifier.Write(p[:n]) // hashes do not fail
	if errors.Is(err, io.EOF) && !f.verifier.Verified() {
		return n, f.damaged()
	}
	return n, err
}

func (f *sharedFile) Close() error { return f.at.Close() }

// TakeImage implements runtime.ImageSharer.
func (s *Store) TakeImage(ctx context.Context, ref string, from runtime.ImageSource, via runtime.LayerSource) (err error) {
	ctx = s.ns(ctx)
	named, err := parsePinned(ref)
	if err != nil {
		return err
	}
	ctx, done, err := s.lease(ctx)
	if err != nil {
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	defer func() { done(err) }()
	if _, err := s.all(ctx); err != nil { // removes corrupt images, which would count as present
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	staging, err := s.staging()
	if err != nil {
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	began := time.Now()
	source := &neighbour{ref: named.String(), image: named.Digest(), open: from}
	r := &download{Resolver: source, store: s, image: named.Digest(), via: via}
	defer func() { r.end(ctx, err) }()
	copied, err := s.fetchAndUnpack(ctx, staging, named, r, platforms.Default())
	if failure := source.failure.Load(); err != nil && failure != nil {
		return *failure // users see the start of the message, so omit containerd's prefix
	}
	if err != nil {
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	img := copied.Metadata()
	if _, err := s.cfg.Client.ContentStore().Update(ctx,
		content.Info{Digest: img.Target.Digest, Labels: map[string]string{copyLabel: "true"}}, "labels."+copyLabel); err != nil {
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	if err := s.setName(ctx, img.Name, img.Target); err != nil {
		return err
	}
	i, err := s.info(ctx, img.Target)
	if err != nil {
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	if err := s.repairLayers(ctx, i, began, recheckForSwarm); err != nil {
		return fmt.Errorf("copy %s: %w", ref, err)
	}
	s.event(events.ActionPull, reference.FamiliarString(named), reference.FamiliarName(named), i.Config.Config.Labels)
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "image copied from another node", slog.String("image", reference.FamiliarString(named)))
	return nil
}

// LocalImage implements runtime.ImageSharer.
func (s *Store) LocalImage(ctx context.Context, ref string) (*registry.DistributionInspect, bool, error) {
	ctx = s.ns(ctx)
	i, err := s.Resolve(ctx, ref)
	if err != nil {
		return nil, false, err
	}
	d := ocispec.Descriptor{MediaType: i.target.MediaType, Digest: i.target.Digest, Size: i.target.Size, Annotations: map[string]string{}}
	d.Annotations[runtime.ContentAnnotation] = contentOf(s.manifestsOf(ctx, i))
	d.Annotations[runtime.VolumesAnnotation] = runtime.VolumesValue(slices.Collect(maps.Keys(i.Config.Config.Volumes)))
	if named, err := reference.ParseDockerRef(ref); err == nil {
		if img, err := s.cfg.Client.ImageService().Get(ctx, named.String()); err == nil {
			d.Annotations[runtime.NamedAnnotation] = strconv.FormatInt(img.UpdatedAt.UnixNano(), 10)
		}
	}
	if i.index != "" {
		d.Annotations[runtime.IndexAnnotation] = i.index
	}
	return &registry.DistributionInspect{Descriptor: d, Platforms: []ocispec.Platform{i.Config.Platform}},
		s.pulled(ctx, &namedImage{Image: i}), nil
}

// PinImage implements runtime.ImageSharer.
func (s *Store) PinImage(ctx context.Context, ref string) error {
	ctx = s.ns(ctx)
	named, err := parsePinned(ref)
	if err != nil {
		return err
	}
	list, err := s.cfg.Client.ImageService().List(ctx, "target.digest=="+named.Digest().String())
	if err != nil {
		return fmt.Errorf("find image %s: %w", ref, err)
	}
	if len(list) == 0 {
		return docker.NoSuchImage(ref)
	}
	return s.setName(ctx, named.String(), list[0].Target)
}

// neighbour presents another node as a registry. containerd verifies digests, skips blobs that are present, and
// resumes partial downloads.
type neighbour struct {
	ref   string
	image digest.Digest
	open  runtime.ImageSource
	// failure is why a file did not come, nil if all did.
	failure atomic.Pointer[error]
}

// from opens a file and remembers why that failed.
func (n *neighbour) from(ctx context.Context, file digest.Digest, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
	d, r, err := n.open(ctx, file.String(), offset)
	n.note(err)
	return d, r, err
}

func (n *neighbour) note(err error) {
	if err != nil {
		n.failure.CompareAndSwap(nil, &err)
	}
}

// Resolve implements remotes.Resolver.
func (n *neighbour) Resolve(ctx context.Context, _ string) (string, ocispec.Descriptor, error) {
	d, r, err := n.from(ctx, n.image, 0)
	if err != nil {
		return "", d, err
	}
	d.Digest = n.image
	if d.Size < 0 || d.Size > maxMetadata {
		err = model.Errorf(model.Invalid, "%s has %d bytes, which is not a valid size for image metadata", n.image, d.Size)
	}
	return n.ref, d, errors.Join(err, r.Close())
}

// Fetcher implements remotes.Resolver.
func (n *neighbour) Fetcher(context.Context, string) (remotes.Fetcher, error) { return n, nil }

// Pusher implements remotes.Resolver.
func (n *neighbour) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, model.Errorf(model.Unimplemented, "pushing to another node is not supported")
}

// Fetch implements remotes.Fetcher.
func (n *neighbour) Fetch(ctx context.Context, d ocispec.Descriptor) (io.ReadCloser, error) {
	return &lazyFile{open: func(offset int64) (io.ReadCloser, error) {
		_, r, err := n.from(ctx, d.Digest, offset)
		return &remoteFile{r, n.note}, err
	}}, nil
}

// remoteFile is a file from another node.
type remoteFile struct {
	io.ReadCloser

	note func(error) // receives the error if the transfer is interrupted
}

func (f *remoteFile) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = model.Wrap(model.KindOf(err), err, "copying from another node was interrupted")
		f.note(err)
	}
	return n, err
}

// KeepImages implements runtime.ImageSharer.
func (s *Store) KeepImages(needed runtime.NeededImages) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.needed = needed
}

// keeps reports, by image ID, which of the images must be kept because the swarm needs them.
func (s *Store) keeps(ctx context.Context, list []*namedImage) map[string]bool {
	s.mu.Lock()
	ask := s.needed
	s.mu.Unlock()
	out := map[string]bool{}
	if ask == nil || len(list) == 0 {
		return out
	}
	var digests []string
	for _, n := range list {
		digests = append(digests, n.pins()...)
	}
	needed, err := ask(ctx, digests)
	if err != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn,
			"keeping images that are in no registry: the managers have not reported which ones services need", slog.Any("error", err))
	}
	for _, n := range list {
		out[n.ID] = slices.ContainsFunc(n.pins(), func(d string) bool { return slices.Contains(needed, d) }) || err != nil && !s.pulled(ctx, n)
	}
	return out
}

// pins returns the digests by which services may name an image.
func (n *namedImage) pins() []string {
	out := []string{n.target.Digest.String()}
	for _, name := range n.digests {
		if _, d, _ := strings.Cut(name, "@"); !slices.Contains(out, d) {
			out = append(out, d)
		}
	}
	return out
}
