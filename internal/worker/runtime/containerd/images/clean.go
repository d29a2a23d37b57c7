package images

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/image"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// This file removes unneeded images that the swarm has put on the node, or that have lost their tag.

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

// age returns the time since an image last got a name.
func (s *Store) age(n *namedImage) time.Duration { return s.now().Sub(n.updated).Abs() }

// lostTag reports whether an image has no tag, and is not a new one that may be about to get a tag or a container.
func (s *Store) lostTag(n *namedImage) bool {
	return len(n.tags) == 0 && (!n.neverTagged || s.age(n) >= deploying)
}

// withoutContainer returns the images that no container uses.
func (s *Store) withoutContainer(all map[string]*namedImage) []*namedImage {
	users := s.cfg.Users()
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(n *namedImage) bool { return len(users[n.ID]) > 0 })
}

// unreferenced returns those of some images to which no service, revision, deployment or task of the swarm refers. It
// returns none if it cannot ask.
func (s *Store) unreferenced(ctx context.Context, list []*namedImage) ([]*namedImage, error) {
	s.mu.Lock()
	ask := s.referenced
	s.mu.Unlock()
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
	names := slices.Concat(n.pins(), n.tags, []string{n.ID, docker.ShortID(n.ID) + ":latest"}) // a short ID is parsed as a name
	for target := range n.targets {
		names = append(names, target.String())
	}
	return names
}

// isCleanable reports whether CleanImages removes an image that nothing needs.
func (s *Store) isCleanable(ctx context.Context, n *namedImage, opts runtime.CleanOptions) bool {
	tagged := len(n.tags) > 0
	awaitsService := tagged && s.age(n) < deploying
	return !opts.KeepUntagged && s.lostTag(n) || n.builtByDeployment() && !awaitsService || s.pulled(ctx, n) || !tagged && s.copied(ctx, n)
}

// CleanImages implements runtime.ImageCleaner.
func (s *Store) CleanImages(ctx context.Context, opts runtime.CleanOptions) (count int, bytes uint64, _ error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return 0, 0, err
	}
	unused, err := s.unreferenced(ctx, slices.DeleteFunc(s.withoutContainer(all), func(n *namedImage) bool {
		return !s.isCleanable(ctx, n, opts)
	}))
	if err != nil {
		return 0, 0, err
	}
	release := s.releaser(all)
	for _, n := range unused {
		size := release(ctx, n)
		if !opts.DryRun {
			if removed, err := s.removeIfUnchanged(ctx, n); err != nil {
				return count, bytes, err
			} else if len(removed) == 0 {
				continue
			}
		}
		count, bytes = count+1, bytes+size
	}
	return count, bytes, nil
}

// removeIfUnchanged removes an image, unless it has got a name or a container since it was listed.
func (s *Store) removeIfUnchanged(ctx context.Context, listed *namedImage) (removed []image.DeleteResponse, _ error) {
	n, err := s.find(ctx, listed.ID)
	if err == nil {
		if n.updated.After(listed.updated) || len(s.cfg.Users()[n.ID]) > 0 {
			return nil, nil
		}
		removed, err = s.remove(s.ns(ctx), n, nil, n.ID, true)
	}
	if kind := model.KindOf(err); kind == model.NotFound || kind == model.Conflict {
		return nil, nil
	}
	return removed, err
}
