package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
)

// An image is visible only through its names, so it is named last: after all its content has arrived and is unpacked.
// Until then a lease keeps the content. Work that is cancelled or killed leaves no name, and containerd collects the
// rest.

// staging returns a client whose Pull and Import store content but create no names. The regular client names an image
// before it can be unpacked. The caller must hold a lease.
func (s *Store) staging() (*ctd.Client, error) {
	c := s.cfg.Client
	client, err := ctd.New("", ctd.WithServices(
		ctd.WithContentStore(c.ContentStore()), ctd.WithLeasesService(c.LeasesService()), ctd.WithImageStore(discardNames{c.ImageService()}),
		ctd.WithSnapshotters(map[string]snapshots.Snapshotter{s.cfg.Snapshotter: c.SnapshotService(s.cfg.Snapshotter)}),
		ctd.WithDiffService(c.DiffService()), ctd.WithIntrospectionService(c.IntrospectionService())))
	if err != nil {
		return nil, fmt.Errorf("create containerd client: %w", err)
	}
	return client, nil
}

// discardNames is an image store that accepts new names without storing them.
type discardNames struct{ images.Store }

// Create implements images.Store.
func (discardNames) Create(_ context.Context, img images.Image) (images.Image, error) {
	return img, nil
}

// Update implements images.Store.
func (discardNames) Update(_ context.Context, img images.Image, _ ...string) (images.Image, error) {
	return img, nil
}

// unpack unpacks the layers of an image that are not unpacked yet. The image needs no name.
func (s *Store) unpack(ctx context.Context, img images.Image) error {
	return ctd.NewImageWithPlatform(s.cfg.Client, img, platforms.Default()).Unpack(ctx, s.cfg.Snapshotter)
}

// EnsureUnpacked repairs an image that has a name but no snapshot, as older versions left after an interrupted copy or
// load. If a layer is missing or damaged, it removes the image so that it is fetched again, and returns a NotFound
// error. ref is the image's name in errors.
func (s *Store) EnsureUnpacked(ctx context.Context, ref string, i *Image) (err error) {
	ctx = s.ns(ctx)
	if _, err := s.cfg.Client.SnapshotService(s.cfg.Snapshotter).Stat(ctx, i.Chain); err == nil {
		return nil
	} else if !errdefs.IsNotFound(err) {
		return fmt.Errorf("find layers of image %s: %w", ref, err)
	}
	select { // replicas that start together unpack the image once
	case s.repairing <- struct{}{}:
		defer func() { <-s.repairing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, done, err := s.lease(ctx)
	if err != nil {
		return fmt.Errorf("unpack image %s: %w", ref, err)
	}
	defer func() { done(err) }()
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "unpacking an incomplete image", slog.String("image", ref))
	err = s.unpack(ctx, images.Image{Name: ref, Target: i.target})
	if err == nil {
		return nil
	}
	if damage := s.damagedLayer(ctx, i); damage != nil {
		s.drop(i)
		err = s.dropDamaged(ctx, i.target, damage)
	}
	return fmt.Errorf("unpack image %s: %w", ref, err)
}

// damagedLayer returns the first layer of an image that is missing or does not match its digest, or nil.
func (s *Store) damagedLayer(ctx context.Context, i *Image) *damagedError {
	for _, layer := range i.manifest.Layers {
		r, err := s.cfg.Client.ContentStore().ReaderAt(ctx, layer)
		if errdefs.IsNotFound(err) {
			return &damagedError{layer.Digest, err}
		}
		if err == nil {
			err = errors.Join(readDigested(r, layer.Digest, io.Discard), r.Close())
		}
		if damage, ok := errors.AsType[*damagedError](err); ok {
			return damage
		}
	}
	return nil
}
