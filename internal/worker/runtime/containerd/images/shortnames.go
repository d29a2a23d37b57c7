package images

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/epoch"
	"github.com/containerd/errdefs"
)

// RepairNames replaces the short names that releases up to 1.2.0 have taken from archives, as in a recovery. If two
// images then have one name, the one that got it last keeps it, and the other stays without it.
func (s *Store) RepairNames(ctx context.Context) error {
	ctx = s.ns(ctx)
	list, err := s.cfg.Client.ImageService().List(ctx)
	if err != nil {
		return fmt.Errorf("list images: %w", err)
	}
	for _, img := range list {
		name := translate(img.Name)
		if name == "" || name == img.Name {
			continue
		}
		isNewer := func(other images.Image) bool {
			return translate(other.Name) == name && other.UpdatedAt.After(img.UpdatedAt)
		}
		if err := s.replaceShortName(ctx, img, slices.ContainsFunc(list, isNewer)); err != nil {
			return fmt.Errorf("repair the name of image %s: %w", img.Name, err)
		}
	}
	return nil
}

// replaceShortName deletes the name of an image last, so that it can be interrupted and repeated.
func (s *Store) replaceShortName(ctx context.Context, img images.Image, isOutdated bool) (err error) {
	if isOutdated {
		err = s.keepDangling(ctx, img.Target, img.Name)
	} else {
		// The name keeps its time, or the image would pass for newer than the later builds of other nodes.
		err = s.setName(epoch.WithSourceDateEpoch(ctx, &img.UpdatedAt), img.Name, img.Target)
	}
	if err != nil {
		return err
	}
	if err := s.cfg.Client.ImageService().Delete(ctx, img.Name); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	s.noteChange()
	return s.cfg.Inventory.Delete(img.Name)
}
