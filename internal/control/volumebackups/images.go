package volumebackups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/imagebackup"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/recoveries"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// This file stores and restores the images that no registry has.

// ImageReader reads the images of nodes. Its errors are of kind NotFound if a node lacks what it is asked for.
type ImageReader interface {
	// ReadBlob writes a blob of an image, and returns its media type.
	ReadBlob(ctx context.Context, nodeID, image, blob string, to io.Writer) (mediaType string, _ error)
	// OwnDigest returns the digest of an image that was built or loaded on a node.
	OwnDigest(ctx context.Context, nodeID, name string) (string, error)
}

// ImageLoader adds images to this node.
type ImageLoader interface {
	Load(ctx context.Context, archive io.Reader) (refs []string, err error)
	PinImage(ctx context.Context, ref string) error
}

// storeImages stores the images of a state. It returns those that the target has, as NAME@DIGEST, and why it lacks the others.
func (c *Controller) storeImages(ctx context.Context, target *skepv1.BackupTarget, s *store.Snapshot) (refs, missing []string) {
	images := c.ownImages(ctx, s)
	if len(images) == 0 {
		return nil, nil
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

// ownImages returns the images of a state that no registry has, each with its digest.
func (c *Controller) ownImages(ctx context.Context, s *store.Snapshot) (list []backups.Image) {
	for _, i := range backups.Images(s) {
		for n := 0; i.Digest == "" && n < len(i.NodeIDs); n++ {
			found, err := c.cfg.Images.OwnDigest(ctx, i.NodeIDs[n], i.Name)
			if model.KindOf(err) == model.NotFound {
				break
			} else if err == nil && digest.Digest(found).Validate() == nil {
				i.Digest = found
			}
		}
		for _, recovered := range recoveries.Get(s).GetImages() { // no task may have started on it yet
			if i.Digest == "" && len(i.NodeIDs) == 0 && recovered.GetName() == i.Name {
				i.Digest = recovered.GetDigest()
			}
		}
		if i.Digest != "" {
			list = append(list, i)
		}
	}
	return list
}

func (c *Controller) storeImage(
	ctx context.Context, repo *restic.Repository, all []restic.Snapshot, s *store.Snapshot, i backups.Image,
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
func (c *Controller) dropImages(ctx context.Context, target *skepv1.BackupTarget, states []restic.Snapshot) error {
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

// loadImage restores an image on this node.
func (c *Controller) loadImage(ctx context.Context, targetName string, image *skepv1.RecoveryImage) error {
	target, err := backups.Target(c.cfg.State.View(), targetName)
	if err != nil {
		return err
	}
	return c.withRepository(ctx, target, backups.ImagesPath, func(repo *restic.Repository) error {
		all, err := repo.Snapshots(ctx)
		i := slices.IndexFunc(all, func(s restic.Snapshot) bool { return strings.HasPrefix(s.ID, image.GetSnapshot()) })
		if i < 0 {
			return cmp.Or(err, fmt.Errorf("target %s no longer has it", targetName))
		}
		out, in := io.Pipe()
		written := make(chan error, 1)
		go func() {
			err := imagebackup.Archive(ctx, repo, all[i], image.GetName(), in)
			written <- err
			_ = in.CloseWithError(err) // it never fails
		}()
		_, err = c.cfg.Engine.Load(ctx, out)
		_, _ = out.Close(), <-written // the error of the archive is also that of the load
		if err != nil {
			return err
		}
		return c.cfg.Engine.PinImage(ctx, image.GetName()+"@"+image.GetDigest())
	})
}
