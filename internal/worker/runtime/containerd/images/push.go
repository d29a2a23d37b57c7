package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Push implements runtime.ImageEditor.
func (s *Store) Push(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	return s.push(s.ns(ctx), named, platform, auth, progress)
}

// PushAll implements runtime.Registries.
func (s *Store) PushAll(
	ctx context.Context, repository, platform string, auth *registry.AuthConfig, progress func(runtime.Progress),
) error {
	ctx = s.ns(ctx)
	named, err := reference.ParseNormalizedNamed(repository)
	if err != nil {
		return model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	all, err := s.cfg.Client.ImageService().List(ctx)
	if err != nil {
		return fmt.Errorf("list images: %w", err)
	}
	var tags []reference.Named
	for _, img := range all {
		have, err := reference.ParseNormalizedNamed(img.Name)
		if _, digested := have.(reference.Digested); err == nil && !digested && have.Name() == named.Name() {
			tags = append(tags, have)
		}
	}
	if len(tags) == 0 {
		return noLocalTag(named)
	}
	for _, tag := range tags {
		if err := s.push(ctx, tag, platform, auth, progress); err != nil {
			return err
		}
	}
	return nil
}

// noLocalTag returns Docker's error for pushing an image that does not exist locally.
func noLocalTag(named reference.Named) error {
	return model.Errorf(model.NotFound, "An image does not exist locally with the tag: %s", reference.FamiliarName(named))
}

// push sends one tag.
func (s *Store) push(
	ctx context.Context, named reference.Named, platform string, auth *registry.AuthConfig, progress func(runtime.Progress),
) error {
	ref := reference.FamiliarString(named)
	img, err := s.cfg.Client.ImageService().Get(ctx, named.String())
	if errdefs.IsNotFound(err) {
		return noLocalTag(named)
	}
	if err != nil {
		return fmt.Errorf("push %s: %w", ref, err)
	}
	matcher := platforms.Default()
	target := img.Target
	if platform != "" {
		p, err := wantedPlatform(platform)
		if err != nil {
			return err
		}
		matcher = platforms.OnlyStrict(p)
		target, err = s.only(ctx, target, matcher)
		if errdefs.IsNotFound(err) {
			return model.Errorf(model.NotFound, "image with reference %s was found but does not provide the specified platform (%s)",
				ref, platforms.Format(p))
		}
	} else {
		target, err = s.pushable(ctx, target)
		if images.IsIndexType(target.MediaType) {
			matcher = platforms.All // include build attestations, which have no platform
		}
	}
	if err != nil {
		return err
	}
	i, err := s.info(ctx, target)
	if err != nil {
		return fmt.Errorf("push %s: %w", ref, err)
	}
	if progress == nil {
		progress = func(runtime.Progress) {}
	}
	progress(runtime.Progress{Status: fmt.Sprintf("The push refers to repository [%s]", named.Name())})
	for _, l := range i.manifest.Layers {
		progress(runtime.Progress{ID: l.Digest.Encoded()[:12], Status: "Preparing"})
	}
	if err := s.cfg.Client.Push(ctx, named.String(), target, ctd.WithResolver(s.cfg.Registries.Resolver(ctx, named, auth)),
		ctd.WithPlatformMatcher(matcher)); err != nil {
		return errors.Join(PushError(named, err), s.checkLayers(ctx, i))
	}
	for _, l := range i.manifest.Layers {
		progress(runtime.Progress{ID: l.Digest.Encoded()[:12], Status: "Pushed"})
	}
	s.event(events.ActionPush, ref, reference.FamiliarName(named), i.Config.Config.Labels)
	tag := ""
	if t, ok := named.(reference.NamedTagged); ok {
		tag = t.Tag()
	}
	progress(runtime.Progress{Status: fmt.Sprintf("%s: digest: %s size: %d", tag, target.Digest, target.Size)})
	progress(runtime.Progress{Aux: map[string]any{"Tag": tag, "Digest": target.Digest.String(), "Size": target.Size}})
	return nil
}

// only returns the manifest of an image that is for a platform and whose files are here; its error is
// containerd's "not found" if there is none. An image that has one manifest is that.
func (s *Store) only(ctx context.Context, target ocispec.Descriptor, wanted platforms.Matcher) (ocispec.Descriptor, error) {
	if !images.IsIndexType(target.MediaType) {
		m, err := images.Manifest(ctx, s.cfg.Client.ContentStore(), target, nil)
		if err != nil {
			return target, fmt.Errorf("read image manifest: %w", err)
		}
		p, err := images.ConfigPlatform(ctx, s.cfg.Client.ContentStore(), m.Config)
		if err != nil {
			return target, fmt.Errorf("read image configuration: %w", err)
		}
		if !wanted.Match(platforms.Normalize(p)) {
			return target, fmt.Errorf("image for this platform: %w", errdefs.ErrNotFound)
		}
		return target, nil
	}
	index, err := s.index(ctx, target)
	if err != nil {
		return target, err
	}
	for _, m := range index.Manifests {
		if _, err := s.cfg.Client.ContentStore().Info(ctx, m.Digest); err == nil && m.Platform != nil &&
			wanted.Match(platforms.Normalize(*m.Platform)) {
			return ocispec.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size}, nil
		}
	}
	return target, fmt.Errorf("image for this platform: %w", errdefs.ErrNotFound)
}

func (s *Store) index(ctx context.Context, target ocispec.Descriptor) (*ocispec.Index, error) {
	b, err := content.ReadBlob(ctx, s.cfg.Client.ContentStore(), target)
	if err != nil {
		return nil, fmt.Errorf("read image index: %w", err)
	}
	index := new(ocispec.Index)
	if err := json.Unmarshal(b, index); err != nil {
		return nil, fmt.Errorf("read image index: %w", err)
	}
	return index, nil
}

// complete reports whether a file of an image is here, with all that it refers to.
func (s *Store) complete(ctx context.Context, d ocispec.Descriptor) bool {
	if _, err := s.cfg.Client.ContentStore().Info(ctx, d.Digest); err != nil {
		return false
	}
	children, err := images.Children(ctx, s.cfg.Client.ContentStore(), d)
	return err == nil && !slices.ContainsFunc(children, func(c ocispec.Descriptor) bool { return !s.complete(ctx, c) })
}

// pushable returns target, or this platform's manifest if target is an index whose other
// platforms are not here.
func (s *Store) pushable(ctx context.Context, target ocispec.Descriptor) (ocispec.Descriptor, error) {
	if !images.IsIndexType(target.MediaType) {
		return target, nil
	}
	index, err := s.index(ctx, target)
	if err != nil {
		return target, err
	}
	isPartial := slices.ContainsFunc(index.Manifests, func(m ocispec.Descriptor) bool { return !s.complete(ctx, m) })
	if own, found := ownManifest(index); isPartial && found {
		return own, nil
	}
	return target, nil
}
