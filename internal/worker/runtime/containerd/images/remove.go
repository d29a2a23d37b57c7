package images

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// RemoveImage implements runtime.ImageEditor.
func (s *Store) RemoveImage(ctx context.Context, ref string, force bool) ([]image.DeleteResponse, error) {
	ctx = s.ns(ctx)
	n, err := s.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	return s.remove(ctx, n, s.cfg.Users()[n.ID], ref, force)
}

// remove removes the names that ref stands for from an image with some containers.
func (s *Store) remove(ctx context.Context, n *namedImage, users []User, ref string, force bool) ([]image.DeleteResponse, error) {
	wanted := n.names
	byName := false
	if built := n.targets[digest.Digest("sha256:"+strings.TrimPrefix(ref, "sha256:"))]; built != nil {
		wanted = built
	} else if named, err := reference.ParseDockerRef(ref); err == nil &&
		!strings.HasPrefix(n.ID, "sha256:"+strings.TrimPrefix(ref, "sha256:")) {
		byName = true
		wanted = slices.DeleteFunc(slices.Clone(n.names), func(name string) bool { return name != named.String() })
		if len(wanted) == 0 { // ref is name@digest, and containerd knows the name with its tags only
			wanted = slices.DeleteFunc(slices.Clone(n.names), func(name string) bool { return !strings.HasPrefix(name, named.Name()+":") })
		}
		if onlyDigests(n.names, named.Name(), wanted) {
			wanted = n.names
		}
	}
	if !byName && len(n.tags) > 1 && len(wanted) > 1 && !force {
		return nil, model.Errorf(model.Conflict,
			"conflict: unable to delete %s (must be forced) - image is referenced in multiple repositories", docker.ShortID(n.ID))
	}
	if len(wanted) == len(n.names) {
		if err := inUse(ref, n.ID, users, byName, force); err != nil {
			return nil, err
		}
		if !force && s.keeps(ctx, []*namedImage{n})[n.ID] {
			return nil, model.Errorf(model.Conflict,
				"conflict: unable to delete %s (must be forced) - a service of the swarm needs it, and no registry has it", docker.ShortID(n.ID))
		}
	}
	var out []image.DeleteResponse
	for i, name := range wanted {
		last := i == len(wanted)-1
		if last && len(wanted) == len(n.names) && len(users) > 0 {
			if err := s.keepDangling(ctx, n.target, name); err != nil {
				return out, err
			}
		}
		var opts []images.DeleteOpt
		if last {
			opts = append(opts, images.SynchronousDelete())
		}
		if err := s.cfg.Client.ImageService().Delete(ctx, name, opts...); err != nil && !errdefs.IsNotFound(err) {
			return out, fmt.Errorf("remove image %s: %w", ref, err)
		}
		if named, err := reference.ParseNormalizedNamed(name); err == nil && named.Name() != danglingName {
			out = append(out, image.DeleteResponse{Untagged: reference.FamiliarString(named)})
			s.event(events.ActionUnTag, n.ID, reference.FamiliarString(named), n.Config.Config.Labels)
		}
	}
	if len(out) == 0 && len(wanted) > 0 && len(wanted) < len(n.names) { // a build without a name, whose image another name keeps
		out = append(out, image.DeleteResponse{Deleted: n.target.Digest.String()})
	}
	if len(wanted) == len(n.names) && len(users) == 0 {
		s.drop(n.Image)
		out = append(out, image.DeleteResponse{Deleted: n.ID})
		s.event(events.ActionDelete, n.ID, n.ID, n.Config.Config.Labels)
	}
	return out, nil
}

// onlyDigests reports whether all that stays of an image's names are digests in one repository. As with
// Docker, they go with its last tag.
func onlyDigests(names []string, repository string, going []string) bool {
	for _, name := range names {
		if !slices.Contains(going, name) && !strings.HasPrefix(name, repository+"@") {
			return false
		}
	}
	return true
}

// inUse refuses to take the last name of an image that containers use.
func inUse(ref, id string, users []User, byName, force bool) error {
	for _, c := range users {
		switch {
		case c.Running && !byName:
			return model.Errorf(model.Conflict, "conflict: unable to delete %s (cannot be forced) - image is being used by running container %s",
				docker.ShortID(id), c.ID[:12])
		case c.Running && !force, !force && byName:
			return model.Errorf(model.Conflict,
				"conflict: unable to remove repository reference %q (must force) - container %s is using its referenced image %s", ref,
				c.ID[:12], docker.ShortID(id))
		case !force:
			return model.Errorf(model.Conflict, "conflict: unable to delete %s (must be forced) - image is being used by stopped container %s",
				docker.ShortID(id), c.ID[:12])
		}
	}
	return nil
}

// dropHidden drops the hidden names of an image that has others: those that former builds of it gave.
func (s *Store) dropHidden(ctx context.Context, n *namedImage) error {
	for _, name := range n.names {
		if len(n.tags) == 0 || !strings.HasPrefix(name, danglingName+"@") {
			continue
		}
		if err := s.cfg.Client.ImageService().Delete(ctx, name); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("drop hidden image name: %w", err)
		}
	}
	return nil
}

// PruneImages implements runtime.ImageEditor.
func (s *Store) PruneImages(ctx context.Context, opts runtime.PruneOptions) ([]image.DeleteResponse, uint64, error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return nil, 0, err
	}
	users := s.cfg.Users()
	var unused []*namedImage
	for id, n := range all {
		created := time.Time{}
		if n.Config.Created != nil {
			created = *n.Config.Created
		}
		if !docker.Prunable(opts, created, n.Config.Config.Labels) {
			continue
		}
		if len(users[id]) > 0 || !opts.All && len(n.tags) > 0 {
			if err := s.dropHidden(ctx, n); err != nil {
				return nil, 0, err
			}
			continue
		}
		unused = append(unused, n)
	}
	kept := s.keeps(ctx, unused)
	var out []image.DeleteResponse
	var freed uint64
	holders := layerHolders(all)
	for _, n := range unused {
		if kept[n.ID] || s.isUsedByTag(ctx, n) {
			s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "image not pruned: a service of the swarm needs it, and no registry has it",
				slog.String("image_id", n.ID), slog.String("names", strings.Join(append(n.tags, n.digests...), ", ")))
			continue
		}
		size := s.releaseLayers(ctx, holders, n)
		gone, err := s.removeIfUnchanged(ctx, n)
		if err != nil {
			return out, freed, err
		}
		if len(gone) > 0 {
			out = append(out, gone...)
			freed += size
		}
	}
	return out, freed, nil
}

// layerHolders counts the images that have each layer.
func layerHolders(all map[string]*namedImage) map[digest.Digest]int {
	holders := map[digest.Digest]int{}
	for _, n := range all {
		for _, layer := range n.layers() {
			holders[layer]++
		}
	}
	return holders
}

// releaseLayers subtracts an image from holders, and returns the size of the layers that no other image has.
func (s *Store) releaseLayers(ctx context.Context, holders map[digest.Digest]int, n *namedImage) (size uint64) {
	for _, layer := range n.layers() {
		holders[layer]--
		if holders[layer] > 0 {
			continue
		}
		if usage, err := s.cfg.Client.SnapshotService(s.cfg.Snapshotter).Usage(ctx, layer.String()); err == nil { // else not unpacked
			size += uint64(max(0, usage.Size))
		}
	}
	return size
}

// layers returns the names of the snapshots that hold an image's layers.
func (n *namedImage) layers() []digest.Digest {
	return identity.ChainIDs(slices.Clone(n.Config.RootFS.DiffIDs))
}
