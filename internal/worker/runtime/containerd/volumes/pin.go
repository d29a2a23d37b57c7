package volumes

import (
	"errors"
	"os"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// Pin returns mounts whose host paths no container can redirect. A container that has a directory mounted can put a
// symbolic link in the place of anything below it, such as the subpath of a volume. The volumes must be mounted, and the
// caller must call unpin when it has used the paths.
func (s *Store) Pin(scratch string, mounts []Mount) (_ []Mount, unpin func() error, err error) {
	var pins []string
	unpin = func() (err error) {
		for _, path := range pins {
			err = errors.Join(err, safepath.Unpin(path))
		}
		return err
	}
	mounts = slices.Clone(mounts)
	for i, m := range mounts {
		if err := s.checkDevice(m); err != nil {
			return nil, nil, errors.Join(err, unpin())
		}
		dir := m.Within
		if m.Type == mount.TypeVolume {
			dir = s.data(m.Name)
		}
		if dir == "" || dir == m.HostPath {
			continue
		}
		f, err := openWithin(dir, m.HostPath, m.Destination)
		if err != nil {
			return nil, nil, errors.Join(err, unpin())
		}
		mounts[i].HostPath, err = safepath.Pin(scratch, f)
		_ = f.Close() // a path only
		if err != nil {
			return nil, nil, errors.Join(err, unpin())
		}
		pins = append(pins, mounts[i].HostPath)
	}
	return mounts, unpin, nil
}

// checkDevice checks that a volume with the option "device" has mounted what is inside m.Within.
func (s *Store) checkDevice(m Mount) error {
	v := s.get(m.Name)
	if m.Type != mount.TypeVolume || m.Within == "" || v == nil || v.Options["device"] == "" {
		return nil
	}
	f, err := openWithin(m.Within, v.Options["device"], m.Destination)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // a path only
	want, err := f.Stat()
	if err != nil || !want.IsDir() { // a disk
		return err
	}
	if got, err := os.Stat(s.data(m.Name)); err != nil || !os.SameFile(got, want) {
		return model.Errorf(model.Precondition, "mount %s: %s was replaced after volume %s had mounted it", m.Destination, f.Name(), m.Name)
	}
	return nil
}

// openWithin opens the source of the mount at target, which must be in dir.
func openWithin(dir, source, target string) (*os.File, error) {
	f, err := safepath.OpenWithin(dir, source)
	if errors.Is(err, safepath.ErrOutside) {
		return nil, model.Errorf(model.Invalid, "mount %s: its source %s leads out of %s: check it for symbolic links", target, source, dir)
	} else if err != nil {
		return nil, model.Errorf(model.Invalid, "cannot access path %s: %w", source, err)
	}
	return f, nil
}
