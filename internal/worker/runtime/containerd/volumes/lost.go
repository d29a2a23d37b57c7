package volumes

import (
	"errors"
	"io/fs"
	"os"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/model"
)

// CheckMounts rejects mounts of a volume whose directory is missing. Given an empty directory instead, a database
// would silently reinitialize.
func (s *Store) CheckMounts(mounts []Mount) error {
	for _, m := range mounts {
		if v := s.get(m.Name); m.Type != mount.TypeVolume || v != nil && v.external() { // or it has been mounted
			continue
		}
		if err := s.checkData(m.Name); err != nil {
			return err
		}
	}
	return nil
}

// checkData returns an error if the directory of a volume is missing. It suggests an empty volume only if it finds no
// sign of data elsewhere.
func (s *Store) checkData(name string) error {
	dir := s.data(name)
	s.identifying.Lock()
	_, err := s.trackLoss(name)
	s.identifying.Unlock()
	if _, missing := os.Stat(dir); !errors.Is(missing, fs.ErrNotExist) {
		return err
	}
	s.mu.Lock()
	former := s.leftBehind[name]
	s.mu.Unlock()
	if _, err := os.Stat(former); err == nil {
		return model.Errorf(model.Precondition, "the data of volume %s is still in the former data root: move %s to %s", name, former, dir)
	}
	for _, link := range []string{dir, s.dir(name)} {
		if target, err := os.Readlink(link); err == nil {
			return model.Errorf(model.Precondition, "the data of volume %s is missing: %s is a link to %s; mount that disk, or correct the link",
				name, link, target)
		}
	}
	return model.Errorf(model.Precondition, "the data of volume %s is missing: mount its disk, or see `skep status` for other "+
		"copies; only if you give that data up, start empty with `mkdir -p %s`", name, dir)
}
