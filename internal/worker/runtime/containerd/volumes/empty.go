package volumes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// EmptyVolumes implements runtime.VolumeFiles.
func (s *Store) EmptyVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		name := v.GetName()
		if s.isFilled(t, v) || !s.lockedBy(t, name) {
			return nil
		}
		if err := s.checkIdle(name); err != nil {
			return err
		}
		// With another ID, what is left never passes for the data: no backup, move or standby copy takes it.
		if err := s.setID(name, ""); err != nil {
			return err
		}
		entries, err := os.ReadDir(s.data(name))
		for i := 0; err == nil && i < len(entries); i++ {
			if entries[i].Name() != runtime.StashDir {
				err = os.RemoveAll(filepath.Join(s.data(name), entries[i].Name()))
			}
		}
		if err != nil && !os.IsNotExist(err) {
			return fmt.Errorf("delete the files of volume %s: %w", name, err)
		}
		return treecopy.Sync(s.dir(name)) // a journaling file system reuses blocks only after that
	})
}

// isFilled reports whether the new copy of a volume is complete, or installed.
func (s *Store) isFilled(t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) bool {
	return isNew(s.newDir(t.GetId(), v.GetName()), v) || isNew(s.dir(v.GetName()), v)
}
