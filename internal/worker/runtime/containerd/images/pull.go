package images

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Pull implements runtime.Images. Concurrent callers share one pull, which continues until all have cancelled.
// Cancel ctx and wait for Pull before the client is closed.
func (s *Store) Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	return s.joinPull(ctx, named, platform, auth, nil, progress)
}

// PullVia implements runtime.ImageSharer.
func (s *Store) PullVia(
	ctx context.Context, ref string, auth *registry.AuthConfig, via runtime.LayerSource, progress func(runtime.Progress),
) error {
	named, err := parsePinned(ref)
	if err != nil {
		return err
	}
	return s.joinPull(ctx, named, "", auth, via, progress)
}

// joinPull starts a pull, or waits for an equal one.
func (s *Store) joinPull(
	ctx context.Context, named reference.Named, platform string, auth *registry.AuthConfig, via runtime.LayerSource,
	progress func(runtime.Progress),
) error {
	key := pullKey{name: named.String(), platform: platform, via: via != nil}
	if auth != nil {
		key.auth = *auth
	}
	return s.pulls.join(s.ns(ctx), key, progress, func(ctx context.Context, progress func(runtime.Progress)) error {
		return s.pull(ctx, named, platform, auth, via, progress)
	})
}

// pull pulls an image for this machine, or for a platform. via may be nil.
func (s *Store) pull(
	ctx context.Context, named reference.Named, platform string, auth *registry.AuthConfig, via runtime.LayerSource,
	progress func(runtime.Progress),
) (err error) {
	ref, began := reference.FamiliarString(named), time.Now()
	matcher := platforms.Default()
	if platform != "" {
		p, err := wantedPlatform(platform)
		if err != nil {
			return err
		}
		matcher = platforms.OnlyStrict(p)
		if err := s.offered(ctx, named, p, auth); err != nil {
			return err
		}
	}
	ctx, done, err := s.lease(ctx)
	if err != nil {
		return fmt.Errorf("pull %s: %w", ref, err)
	}
	defer func() { done(err) }()

	here, err := s.all(ctx) // removes corrupt images, which would count as present
	if err != nil {
		return fmt.Errorf("pull %s: %w", ref, err)
	}
	resolver := s.cfg.Registries.Resolver(ctx, named, auth)
	_, target, err := resolver.Resolve(ctx, named.String())
	if err != nil {
		return RegistryError(named, err)
	}
	if err := s.markOwnBeforePull(ctx, here, target.Digest); err != nil {
		return fmt.Errorf("pull %s: %w", ref, err)
	}
	r := &download{Resolver: resolver, store: s, image: target.Digest, via: via}
	defer func() { r.end(ctx, err) }()
	switch tagged := named.(type) {
	case reference.NamedTagged:
		progress(runtime.Progress{ID: tagged.Tag(), Status: "Pulling from " + reference.Path(named)})
	default:
		progress(runtime.Progress{Status: "Pulling from " + reference.Path(named)})
	}
	old, oldErr := s.cfg.Client.ImageService().Get(ctx, named.String())
	if oldErr == nil && old.Target.Digest != target.Digest {
		if err := s.keepDangling(ctx, old.Target, named.String()); err != nil {
			return err
		}
	}
	watch := newTransfer(s.cfg.Client.ContentStore(), progress)
	stop := watch.run(ctx)
	img, err := s.fetchAndUnpack(ctx, s.cfg.Client, named, r, matcher, ctd.WithImageHandler(images.HandlerFunc(watch.see)))
	stop(err == nil)
	if errdefs.IsNotFound(err) { // the registry knows the image, so what is missing is one for this machine
		if other := s.foreign(ctx, ref, matcher, auth); other != nil {
			return other
		}
	}
	if err != nil {
		return RegistryError(named, err)
	}
	pulled := img.Target()
	if platform != "" {
		pulled, err = s.forPlatform(ctx, pulled, matcher)
		if err != nil {
			return fmt.Errorf("pull %s: %w", ref, err)
		}
		if err := s.setName(ctx, named.String(), pulled); err != nil {
			return err
		}
	}
	if err := s.dropDangling(ctx, pulled); err != nil {
		return err
	}
	i, err := s.info(ctx, pulled)
	if err != nil {
		return fmt.Errorf("pull %s: %w", ref, err)
	}
	recheck := recheckOnRequest
	if via != nil {
		recheck = recheckForSwarm
	}
	if err := s.repairLayers(ctx, i, began, recheck); err != nil {
		return fmt.Errorf("pull %s: %w", ref, err)
	}
	s.event(events.ActionPull, ref, reference.FamiliarName(named), i.Config.Config.Labels)
	progress(runtime.Progress{Status: "Digest: " + target.Digest.String()})
	if oldErr == nil && old.Target.Digest == pulled.Digest {
		progress(runtime.Progress{Status: "Status: Image is up to date for " + ref})
	} else {
		progress(runtime.Progress{Status: "Status: Downloaded newer image for " + ref})
	}
	return nil
}

// fetchAndUnpack downloads all blobs of an image, and unpacks each layer while the next ones arrive.
func (s *Store) fetchAndUnpack(
	ctx context.Context, client *ctd.Client, named reference.Named, r remotes.Resolver, platform platforms.MatchComparer,
	more ...ctd.RemoteOpt,
) (ctd.Image, error) {
	img, err := client.Pull(ctx, named.String(), append(more, ctd.WithResolver(r), ctd.WithPlatformMatcher(platform),
		ctd.WithPullUnpack, ctd.WithPullSnapshotter(s.cfg.Snapshotter), ctd.WithMaxConcurrentDownloads(3))...)
	if err != nil {
		return nil, err
	}
	return img, s.fetchSkipped(ctx, r, img)
}

// fetchSkipped downloads the layers that a pull left out because their files are unpacked already, for example from a
// copy with another compression. Saving, pushing and copying the image need the layers themselves.
func (s *Store) fetchSkipped(ctx context.Context, r remotes.Resolver, img ctd.Image) error {
	store := s.cfg.Client.ContentStore()
	manifest, err := images.Manifest(ctx, store, img.Target(), img.Platform())
	if err != nil {
		return fmt.Errorf("read manifest: %w", err)
	}
	for _, layer := range manifest.Layers {
		if _, err := store.Info(ctx, layer.Digest); err == nil || images.IsNonDistributable(layer.MediaType) {
			continue
		}
		fetcher, err := r.Fetcher(ctx, img.Name())
		if err == nil {
			err = remotes.Fetch(ctx, store, fetcher, layer)
		}
		if err != nil && !errdefs.IsAlreadyExists(err) {
			return fmt.Errorf("download layer %s: %w", layer.Digest, err)
		}
	}
	return nil
}

// PullAll implements runtime.Registries.
func (s *Store) PullAll(
	ctx context.Context, repository, platform string, auth *registry.AuthConfig, progress func(runtime.Progress),
) error {
	named, err := reference.ParseNormalizedNamed(repository)
	if err != nil {
		return model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	tags, err := s.cfg.Registries.Tags(ctx, reference.Domain(named), reference.Path(named), auth)
	if err != nil {
		return RegistryError(named, err)
	}
	for _, tag := range tags {
		if err := s.Pull(ctx, named.Name()+":"+tag, platform, auth, progress); err != nil {
			return err
		}
	}
	return nil
}

// offered returns an error if a registry does not have an image for a platform.
func (s *Store) offered(ctx context.Context, named reference.Named, wanted ocispec.Platform, auth *registry.AuthConfig) error {
	there, err := s.Distribution(ctx, named.String(), auth)
	if err != nil {
		return err
	}
	names, found := offers(there.Platforms, platforms.OnlyStrict(wanted))
	if found {
		return nil
	}
	return model.Errorf(model.NotFound, "no matching manifest for %s in the manifest list entries: %s is there for %s",
		platforms.Format(wanted), reference.FamiliarString(named), names)
}

// offers formats platforms for display and reports whether one of them matches.
func offers(there []ocispec.Platform, wanted platforms.Matcher) (names string, found bool) {
	var list []string
	for _, p := range there {
		if wanted.Match(platforms.Normalize(p)) {
			return "", true
		}
		if p.OS != "unknown" { // attestations have no platform
			list = append(list, platforms.Format(p))
		}
	}
	return strings.Join(list, ", "), false
}

// foreign returns an error that says for which platforms an image is, if none of them is wanted.
func (s *Store) foreign(ctx context.Context, ref string, wanted platforms.Matcher, auth *registry.AuthConfig) error {
	there, err := s.Distribution(ctx, ref, auth)
	if err != nil {
		return nil //nolint:nilerr // the caller already has an error
	}
	names, found := offers(there.Platforms, wanted)
	if found {
		return nil
	}
	return foreignError(ref, names)
}

// transfer reports the progress of a pull by looking at the content store.
type transfer struct {
	store    content.Store
	progress func(runtime.Progress)

	mu     sync.Mutex
	layers []ocispec.Descriptor
	had    map[string]bool // layers that were there before
}

func newTransfer(store content.Store, progress func(runtime.Progress)) *transfer {
	return &transfer{store: store, progress: progress, had: map[string]bool{}}
}

// see is called for each descriptor that is about to be fetched.
func (t *transfer) see(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	if !images.IsLayerType(d.MediaType) {
		return nil, nil
	}
	info, err := t.store.Info(ctx, d.Digest)
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.ContainsFunc(t.layers, func(o ocispec.Descriptor) bool { return o.Digest == d.Digest }) {
		return nil, nil
	}
	t.layers = append(t.layers, d)
	t.had[d.Digest.String()] = err == nil && info.Size == d.Size && info.CreatedAt.Before(time.Now().Add(-time.Second))
	status := "Pulling fs layer"
	if t.had[d.Digest.String()] {
		status = "Already exists"
	}
	t.progress(runtime.Progress{ID: d.Digest.Encoded()[:12], Status: status})
	return nil, nil
}

// run reports until the returned function is called.
func (t *transfer) run(ctx context.Context) (stop func(complete bool)) {
	quit, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				t.report(ctx)
			case <-quit:
				return
			}
		}
	}()
	return func(complete bool) {
		close(quit)
		<-ended
		if !complete {
			return
		}
		for _, d := range t.layers {
			if !t.had[d.Digest.String()] {
				t.progress(runtime.Progress{ID: d.Digest.Encoded()[:12], Status: "Pull complete"})
			}
		}
	}
}

func (t *transfer) report(ctx context.Context) {
	active, err := t.store.ListStatuses(ctx, "")
	if err != nil {
		return // only a report
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range active {
		for _, d := range t.layers {
			if strings.HasSuffix(s.Ref, d.Digest.String()) {
				t.progress(runtime.Progress{ID: d.Digest.Encoded()[:12], Status: "Downloading", Current: s.Offset, Total: s.Total})
			}
		}
	}
}
