package volumes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// This file prepares an implicit volume for a task. That cannot happen when its container is created, because the task
// that it replaces still runs then.

// Use is a container's use of a volume.
type Use struct {
	// Container and Image are IDs.
	Container, Image string
	Volume           string
	Rootfs           []ctdmount.Mount
}

// Renewal is a request to prepare an implicit volume.
type Renewal struct {
	Use

	Path string
	// Fresh gives up the files that tasks have written with another image. NoCopy takes none from the image.
	Fresh, NoCopy bool
	// Predecessor is the anonymous volume that the previous task has had at the path, or nil.
	Predecessor *Use
}

// Renew leaves a volume the files that tasks have written to it. Without any, it gets those that were written to its
// predecessor, or else those of the image. After an interruption, the next call completes the work.
func (s *Store) Renew(ctx context.Context, r Renewal) error {
	unlock, err := s.filling.Lock(ctx, r.Volume)
	if err != nil {
		return fmt.Errorf("wait until volume %s is filled: %w", r.Volume, err)
	}
	defer unlock()
	s.claim(r.Volume, r.Container)
	v := s.get(r.Volume)
	if v == nil || v.external() || s.cfg.Running(r.Volume, r.Container) {
		return nil
	}
	if err := errors.Join(s.checkUnlocked(r.Volume), s.checkData(r.Volume)); err != nil {
		return err
	}
	if err := s.renew(ctx, v, r); err != nil {
		return fmt.Errorf("prepare volume %s for %s: %w", r.Volume, r.Path, err)
	}
	return nil
}

func (s *Store) renew(ctx context.Context, v *record, r Renewal) error {
	o, hasOrigin := s.originOf(v.Name)
	isSameImage := hasOrigin && !o.Replacing && o.Image == r.Image
	inherits, err := s.hasBequest(ctx, r)
	if err != nil || isSameImage && !inherits {
		return err
	}
	if !hasOrigin { // it is new, or was moved or restored
		o = origin{Image: r.Image}
		o.listing, err = listImage(ctx, r.Rootfs, r.Path)
		if err != nil {
			return err
		}
	}
	if isGivenUp := o.Replacing || r.Fresh && o.Image != r.Image; !isGivenUp {
		written, err := isWritten(ctx, s.data(v.Name), o.listing)
		if err != nil {
			return err
		}
		if written {
			return s.setOrigin(ctx, v.Name, origin{listing: o.listing, Image: r.Image})
		}
	}
	if err := s.clear(ctx, v); err != nil {
		return err
	}
	if inherits {
		return s.inherit(ctx, r)
	}
	return s.refill(ctx, v, r)
}

// hasBequest reports whether the predecessor has files that the volume is to get.
func (s *Store) hasBequest(ctx context.Context, r Renewal) (bool, error) {
	from := r.Predecessor
	if from == nil || r.Fresh && from.Image != r.Image {
		return false, nil
	}
	if v := s.get(from.Volume); v == nil || v.external() || !isDir(s.data(from.Volume)) {
		return false, nil
	}
	if s.cfg.Running(from.Volume, r.Container) {
		return false, fmt.Errorf("a container still runs on the anonymous volume %s, whose files it is to get", from.Volume)
	}
	began, err := listImage(ctx, from.Rootfs, r.Path)
	if err != nil {
		return false, err
	}
	return isWritten(ctx, s.data(from.Volume), began)
}

// clear deletes the files of a volume.
func (s *Store) clear(ctx context.Context, v *record) error {
	if err := s.stagingOf(v).settle(); err != nil {
		return err
	}
	if err := s.setOrigin(ctx, v.Name, origin{Replacing: true}); err != nil {
		return err
	}
	entries, err := os.ReadDir(s.data(v.Name))
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.data(v.Name), entry.Name())))
	}
	return err
}

// refill gives an empty volume the files of the image.
func (s *Store) refill(ctx context.Context, v *record, r Renewal) error {
	if !r.NoCopy {
		if err := copyImage(ctx, s.stagingOf(v), r.Rootfs, r.Path); err != nil {
			return err
		}
	}
	filled, err := list(ctx, s.data(v.Name), nil)
	if err != nil {
		return err
	}
	return s.setOrigin(ctx, v.Name, origin{listing: filled, Image: r.Image})
}

// inherit exchanges the directory of an empty volume with that of its predecessor. The origin comes first, so that the
// files never count as given up.
func (s *Store) inherit(ctx context.Context, r Renewal) error {
	began, err := listImage(ctx, r.Predecessor.Rootfs, r.Path)
	if err != nil {
		return err
	}
	if err := s.setOrigin(ctx, r.Volume, origin{listing: began, Image: r.Image}); err != nil {
		return err
	}
	from := r.Predecessor.Volume
	if err := unix.Renameat2(unix.AT_FDCWD, s.data(from), unix.AT_FDCWD, s.data(r.Volume), unix.RENAME_EXCHANGE); err != nil {
		return fmt.Errorf("take the files of the anonymous volume %s: %w", from, err)
	}
	return errors.Join(atomicfile.SyncDir(s.dir(r.Volume)), atomicfile.SyncDir(s.dir(from)))
}
