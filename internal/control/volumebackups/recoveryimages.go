package volumebackups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/imagebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// This file restores the images that no registry has.

// findTimeout bounds the search for an image on the nodes.
const findTimeout = 10 * time.Second

var errNotOnTarget = errors.New("the target does not have it")

// ImageLoader adds images to this node.
type ImageLoader interface {
	Load(ctx context.Context, archive io.Reader) (refs []string, err error)
	PinImage(ctx context.Context, ref string) error
}

// recoverImage restores an image of the record, and records the result.
func (c *Controller) recoverImage(ctx context.Context, target string, image *skepv1.RecoveryImage) error {
	failure := c.withImages(ctx, target, func(repo *restic.Repository, all []backups.Snapshot) error {
		i := slices.IndexFunc(all, func(s backups.Snapshot) bool { return strings.HasPrefix(s.ID, image.GetSnapshot()) })
		if i < 0 {
			return fmt.Errorf("target %s no longer has it", target)
		}
		return c.loadImage(ctx, repo, all, all[i], image)
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return c.editRecovery(ctx, func(_ *store.Tx, r *skepv1.Recovery) error {
		for _, i := range r.GetImages() {
			if i.GetName() != image.GetName() || i.GetDigest() != image.GetDigest() {
				continue
			}
			i.Restored = failure == nil
			if failure != nil {
				i.Error = backups.Shorten(failure.Error())
			}
		}
		return nil
	})
}

// recoverEarlierImage restores one image of an earlier release, and adds to a report what has become of these. A
// failure is only one of its steps.
func (c *Controller) recoverEarlierImage(ctx context.Context, report *skepv1.RecoveryReport) error {
	s, r := c.cfg.State.View(), report.GetRecovery()
	missing := recoveryplan.EarlierImages(s, r)
	due := slices.DeleteFunc(slices.Clone(missing), func(i *skepv1.RecoveryImage) bool {
		_, isTried := c.triedImages[i.GetDigest()]
		return isTried
	})
	if len(due) == 0 {
		report.Steps = append(report.Steps, recoveryplan.EarlierImageSteps(missing, c.triedImages)...)
		return nil
	}
	err := c.withImages(ctx, r.GetTarget(), func(repo *restic.Repository, all []backups.Snapshot) error {
		for _, image := range due {
			if stored, _ := imagebackup.Find(all, s.Cluster().GetId(), image.GetDigest()); stored.ID != "" {
				c.triedImages[image.GetDigest()] = c.loadImage(ctx, repo, all, stored, image)
				break
			}
			c.triedImages[image.GetDigest()] = errNotOnTarget
		}
		return nil
	})
	for _, image := range due {
		if err != nil {
			c.triedImages[image.GetDigest()] = cmp.Or(c.triedImages[image.GetDigest()], err)
		}
	}
	if ctx.Err() != nil { // the client repeats the call
		clear(c.triedImages)
	}
	report.Activities = append(report.Activities, "restoring the images of earlier releases, for rollbacks")
	return ctx.Err()
}

// lostImages returns the digests of the restored images that services use, and that no node has any more.
func (c *Controller) lostImages(ctx context.Context, s *store.Snapshot, r *skepv1.Recovery) (digests []string) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	for _, used := range backups.Images(s) {
		i := slices.IndexFunc(r.GetImages(), func(i *skepv1.RecoveryImage) bool {
			return i.GetRestored() && i.GetName() == used.Name && (used.Digest == "" || used.Digest == i.GetDigest())
		})
		if i < 0 {
			continue
		}
		isPresent := slices.ContainsFunc(used.NodeIDs, func(id string) bool { return model.NodeReady(s.Node(id)) })
		if !isPresent && used.Digest == "" { // the state does not record where such an image is
			isPresent, _ = c.findOrigin(ctx, s, &used) // a node that does not answer is of no use either
		}
		if !isPresent {
			digests = append(digests, r.GetImages()[i].GetDigest())
		}
	}
	return digests
}

// withImages calls f with the repository of a target's images, and its snapshots. There are none if it does not exist.
func (c *Controller) withImages(ctx context.Context, targetName string, f func(*restic.Repository, []backups.Snapshot) error) error {
	target, err := backups.Target(c.cfg.State.View(), targetName)
	if err != nil {
		return err
	}
	return c.withRepository(ctx, target, backups.ImagesPath, func(repo *restic.Repository) error {
		all, err := repo.Snapshots(ctx)
		if err != nil && model.KindOf(err) != model.NotFound {
			return err
		}
		return f(repo, all)
	})
}

// loadImage restores an image on this node, and records that. It does not download the layers that the node has.
func (c *Controller) loadImage(
	ctx context.Context, repo *restic.Repository, all []backups.Snapshot, stored backups.Snapshot, image *skepv1.RecoveryImage,
) error {
	s := c.cfg.State.View()
	load := func(present []backups.Snapshot) error {
		out, in := io.Pipe()
		written := make(chan error, 1)
		go func() {
			err := imagebackup.Archive(ctx, repo, stored, recoveryplan.NameFor(s, image), present, in)
			written <- err
			_ = in.CloseWithError(err) // it never fails
		}()
		_, err := c.cfg.Engine.Load(ctx, out)
		_, _ = out.Close(), <-written // the error of the archive is also that of the load
		return err
	}
	var present []backups.Snapshot
	for digest, kept := range imagecopies.Kept(s) {
		if slices.Contains(kept.GetNodeIds(), c.cfg.NodeID) {
			other, _ := imagebackup.Find(all, s.Cluster().GetId(), digest)
			present = append(present, other)
		}
	}
	err := load(present)
	if err != nil && len(present) > 0 { // a user may have removed one of these
		err = load(nil)
	}
	if err != nil {
		return err
	}
	if err := c.cfg.Engine.PinImage(ctx, image.GetName()+"@"+image.GetDigest()); err != nil {
		return err
	}
	_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		return imagecopies.Keep(tx, c.cfg.Random, image.GetDigest(), image.GetName(), c.cfg.NodeID)
	})
	return err
}
