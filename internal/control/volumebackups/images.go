package volumebackups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/imagebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// This file stores the images that no registry has.

// ImageReader reads the images of nodes. Its errors are of kind NotFound if a node lacks what it is asked for.
type ImageReader interface {
	// ReadBlob writes a blob of an image, and returns its media type.
	ReadBlob(ctx context.Context, nodeID, image, blob string, to io.Writer) (mediaType string, _ error)
	// OwnDigest returns the digest of an image that was built or loaded on a node.
	OwnDigest(ctx context.Context, nodeID, name string) (string, error)
}

// storeImages stores the images of a state. It returns those that the target has, as NAME@DIGEST, and why it lacks the
// others.
func (c *Controller) storeImages(ctx context.Context, target *skepv1.BackupTarget, s *store.Snapshot) (refs, missing []string) {
	images, missing := c.ownImages(ctx, target, s)
	if len(images) == 0 {
		return nil, missing
	}
	swarmID := s.Cluster().GetId()
	err := c.withRepository(ctx, target, backups.ImagesPath, func(repo *restic.Repository) error {
		all, err := repo.Prepare(ctx)
		for ; err == nil && len(images) > 0; images = images[1:] {
			i := images[0]
			if found, _ := imagebackup.Find(all, swarmID, i.Digest); found.ID == "" {
				if err := c.storeImage(ctx, repo, all, s, i); err != nil {
					missing = append(missing, fmt.Sprintf("image %s is missing: %v", i.Name, err))
					continue
				}
				all, err = repo.Snapshots(ctx)
			}
			refs = append(refs, i.Name+"@"+i.Digest)
		}
		return err
	})
	for _, i := range images {
		missing = append(missing, fmt.Sprintf("image %s is missing: %v", i.Name, err))
	}
	return refs, missing
}

// imageTags returns the tags with which a state keeps its stored images on a target, and those of its earlier releases.
func imageTags(s *store.Snapshot, refs []string) (tags []string) {
	for _, ref := range refs {
		tags = append(tags, imagebackup.ImageTag+"="+ref)
	}
	for _, earlier := range backups.EarlierImages(s, refs) {
		tags = append(tags, imagebackup.ImageTag+"=@"+earlier)
	}
	return tags
}

// ownImages returns the images of a state that no registry has, each with its digest, and why that is unknown for others.
func (c *Controller) ownImages(
	ctx context.Context, target *skepv1.BackupTarget, s *store.Snapshot,
) (list []backups.Image, unknown []string) {
	earlier := sync.OnceValue(func() []string { return c.lastImages(ctx, target, backups.OwnerOf(s)) })
	for _, i := range backups.Images(s) {
		if i.Digest == "" {
			isKnown, err := c.findOrigin(ctx, s, &i)
			for n := 0; !isKnown && n < len(earlier()); n++ { // its node is down, or no task has started on it since a recovery
				if name, found, _ := strings.Cut(earlier()[n], "@"); name == i.Name {
					i.Digest = found
				}
			}
			if i.Digest == "" && err != nil {
				unknown = append(unknown, fmt.Sprintf("image %s may be missing: %v", i.Name, err))
			}
		}
		if i.Digest != "" {
			list = append(list, i)
		}
	}
	return list, unknown
}

// findOrigin sets the digest of an image that was built or loaded on a node. It reports whether a node has settled
// where the image is from. If no task has used it, any node may have it.
func (c *Controller) findOrigin(ctx context.Context, s *store.Snapshot, i *backups.Image) (isKnown bool, failure error) {
	asked, isUsed := i.NodeIDs, len(i.NodeIDs) > 0
	for _, n := range c.preferredNodes(s, "") {
		if !isUsed && len(asked) < checkNodes && imagecopies.Up(n) && feature.Supported(n.GetDescription()) {
			asked = append(asked, n.GetId())
		}
	}
	for _, id := range asked {
		switch found, err := c.cfg.Images.OwnDigest(ctx, id, i.Name); {
		case err == nil && digest.Digest(found).Validate() == nil:
			i.Digest = found
			if !isUsed {
				i.NodeIDs = []string{id}
			}
			return true, nil
		case model.KindOf(err) != model.NotFound:
			failure = cmp.Or(failure, err)
		case isUsed:
			return true, nil
		}
	}
	return false, failure
}

// lastImages returns the images that the newest state of a swarm on a target names, as NAME@DIGEST.
func (c *Controller) lastImages(ctx context.Context, target *skepv1.BackupTarget, owner backups.Owner) (refs []string) {
	_ = c.withRepository(ctx, target, backups.SwarmPath, func(repo *restic.Repository) error { // storing the state reports an error
		all, err := repo.Snapshots(ctx)
		for _, state := range all {
			if owner.Owns(backups.StateWrite(state).GetSwarm(), state.Time) {
				refs = state.Values(imagebackup.ImageTag)
			}
		}
		return err
	})
	return refs
}

func (c *Controller) storeImage(
	ctx context.Context, repo *restic.Repository, all []backups.Snapshot, s *store.Snapshot, i backups.Image,
) error {
	var first error
	for _, id := range i.NodeIDs {
		from := func(ctx context.Context, blob digest.Digest, to io.Writer) (string, error) {
			return c.cfg.Images.ReadBlob(ctx, id, i.Digest, blob.String(), to)
		}
		err := imagebackup.Store(ctx, repo, all, s.Cluster().GetId(), digest.Digest(i.Digest), from)
		if err == nil {
			return nil
		}
		first = cmp.Or(first, fmt.Errorf("copy it from node %s: %w", model.NodeName(s.Node(id)), err))
	}
	return cmp.Or(first, errors.New("no node that is up has it"))
}

// dropImages deletes this swarm's images that none of the states on a target names.
func (c *Controller) dropImages(ctx context.Context, target *skepv1.BackupTarget, states []backups.Snapshot) error {
	var digests []string
	for _, state := range states {
		for _, ref := range state.Values(imagebackup.ImageTag) {
			digests = append(digests, imagecopies.Digest(ref))
		}
	}
	return c.withRepository(ctx, target, backups.ImagesPath, func(repo *restic.Repository) error {
		all, err := repo.Snapshots(ctx)
		if model.KindOf(err) == model.NotFound {
			return nil
		} else if err != nil {
			return err
		}
		return repo.Delete(ctx, imagebackup.Unneeded(all, c.cfg.State.View().Cluster().GetId(), digests))
	})
}
