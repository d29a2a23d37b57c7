package images

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// This file removes the images that the swarm has put on the node, and no longer refers to.

const (
	// keepBuilt is how long an image that a deployment has built stays without a container.
	keepBuilt = 24 * time.Hour
	// deploying is how long a deployment may take from building an image to storing the service that refers to it.
	deploying = time.Hour
)

// KeepReferencedImages implements runtime.ImageCleaner.
func (s *Store) KeepReferencedImages(referenced runtime.NeededImages) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.referenced = referenced
}

// builtByDeployment reports whether a deployment has built an image, and no user has given it another tag. Images that
// are built from it inherit the label, but have other tags.
func (n *namedImage) builtByDeployment() bool {
	tags := strings.Fields(n.Config.Config.Labels[imagespec.BuiltAsLabel])
	return len(tags) > 0 && !slices.ContainsFunc(n.tags, func(tag string) bool { return !slices.Contains(tags, tag) })
}

// unreferenced returns those of some images to which no service, revision, deployment or task of the swarm refers.
func (s *Store) unreferenced(ctx context.Context, list []*namedImage) ([]*namedImage, error) {
	s.mu.Lock()
	ask := s.referenced
	s.mu.Unlock()
	return unselected(ctx, ask, list)
}

// unselected returns those of some images of which ask selects no reference. It returns none if ask is nil.
func unselected(ctx context.Context, ask runtime.NeededImages, list []*namedImage) ([]*namedImage, error) {
	if ask == nil || len(list) == 0 {
		return nil, nil
	}
	var names []string
	for _, n := range list {
		names = append(names, n.references()...)
	}
	referenced, err := ask(ctx, names)
	if err != nil {
		return nil, fmt.Errorf("ask which images the swarm needs: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(list), func(n *namedImage) bool {
		return slices.ContainsFunc(n.references(), func(name string) bool { return slices.Contains(referenced, name) })
	}), nil
}

// references returns the digests and tags by which a service may name an image.
func (n *namedImage) references() []string {
	names := slices.Concat(n.pins(), n.tags, []string{n.ID})
	for target := range n.targets {
		names = append(names, target.String())
	}
	return names
}

// CleanImages implements runtime.ImageCleaner.
func (s *Store) CleanImages(ctx context.Context, dryRun bool) (count int, bytes uint64, _ error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return 0, 0, err
	}
	users := s.cfg.Users()
	unused, err := s.unreferenced(ctx, slices.DeleteFunc(slices.Collect(maps.Values(all)), func(n *namedImage) bool {
		awaitsService := len(n.tags) > 0 && time.Since(n.updated) < deploying
		replaceable := n.builtByDeployment() && !awaitsService || s.pulled(ctx, n) || s.copied(ctx, n)
		return len(users[n.ID]) > 0 || !replaceable
	}))
	if err != nil {
		return 0, 0, err
	}
	holders, blobs := layerHolders(all), blobHolders(all)
	for _, n := range unused {
		size := s.releaseLayers(ctx, holders, n) + s.releaseBlobs(ctx, blobs, n)
		if !dryRun {
			if _, err := s.RemoveImage(ctx, n.ID, true); model.KindOf(err) == model.Conflict { // a container uses it now
				continue
			} else if err != nil {
				return count, bytes, err
			}
		}
		count, bytes = count+1, bytes+size
	}
	return count, bytes, nil
}

// CompressedSize implements runtime.ImageCleaner.
func (s *Store) CompressedSize(ctx context.Context) (bytes uint64, _ error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	blobs := blobHolders(all)
	for _, n := range all {
		bytes += s.releaseBlobs(ctx, blobs, n)
	}
	return bytes, err
}

// blobHolders counts the images that have each compressed layer.
func blobHolders(all map[string]*namedImage) map[digest.Digest]int {
	holders := map[digest.Digest]int{}
	for _, n := range all {
		for _, layer := range n.manifest.Layers {
			holders[layer.Digest]++
		}
	}
	return holders
}

// releaseBlobs is releaseLayers for compressed layers.
func (s *Store) releaseBlobs(ctx context.Context, holders map[digest.Digest]int, n *namedImage) (size uint64) {
	for _, layer := range n.manifest.Layers {
		if holders[layer.Digest]--; holders[layer.Digest] > 0 {
			continue
		}
		if info, err := s.cfg.Client.ContentStore().Info(ctx, layer.Digest); err == nil { // else not downloaded
			size += uint64(max(0, info.Size))
		}
	}
	return size
}
