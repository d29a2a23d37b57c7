package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// The directory of a volume that has a file system of its own cannot be renamed. A transfer replaces its entries
// instead. The copy's directory below transfersDir then has only an idFile, and its files are in a stash (stash.go).
//
// At any moment, a copy consists of its stash and, if the volume has its ID, of the volume's entries. So a switch
// stashes all entries, changes the ID, and unstashes. The volume is locked meanwhile, and unlocking completes the last
// step.

// ownDisk reports whether a local volume's data is one file system that is mounted for it.
func (s *Store) ownDisk(name string) bool {
	if v := s.get(name); v == nil || v.external() || !isDir(s.dir(name)) || !isDir(s.data(name)) {
		return false
	}
	on, _ := s.mounted() // none after an error
	dir, _ := filepath.EvalSymlinks(s.dir(name))
	return len(on[name]) > 0 && !slices.ContainsFunc(on[name], func(point string) bool {
		return point != dir && point != filepath.Join(dir, "_data")
	})
}

// stashed reports whether the files of a hidden copy are in a stash.
func stashed(dir string) bool {
	return validID.MatchString(readID(dir)) && !isDir(filepath.Join(dir, "_data"))
}

// checkUnused returns an error unless a disk may take a copy although it has none to replace.
func (s *Store) checkUnused(ctx context.Context, t *skepv1.VolumeTransfer, name string) error {
	if empty, err := s.VolumeEmpty(ctx, name); err != nil || empty {
		return err
	}
	return s.checkVacant(t, name)
}

// fillOnDisk makes the new copy of a transfer's only volume on that volume's disk.
func (s *Store) fillOnDisk(ctx context.Context, t *skepv1.VolumeTransfer, fill func(*skepv1.VolumeTransfer, string) error) error {
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		name, to := v.GetName(), s.newDir(t.GetId(), v.GetName())
		if isNew(to, v) || isNew(s.dir(name), v) { // the call was repeated
			return nil
		}
		if t.GetFromNodeId() != t.GetToNodeId() {
			if err := s.checkUnused(ctx, t, name); err != nil {
				return err
			}
		}
		if err := s.fillStash(name, v.GetNewId(), func(dir string) error { return fill(t, dir) }); err != nil {
			return err
		}
		if err := s.makeHidden(to); err != nil {
			return err
		}
		return s.wrote(writeID(to, v.GetNewId()))
	})
}

// installOnDisk switches a volume to a stashed copy.
func (s *Store) installOnDisk(ctx context.Context, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	name := v.GetName()
	if !isNew(s.dir(name), v) {
		if err := s.vacate(ctx, t, v); err != nil {
			return err
		}
		if err := s.wrote(writeID(s.dir(name), v.GetNewId())); err != nil {
			return err
		}
	}
	if !s.lockedBy(t, name) { // the call was repeated
		return nil
	}
	if err := s.guardNew(t, s.dir(name)); err != nil {
		return err
	}
	return s.unlockVolume(name)
}

// vacate leaves a volume locked and without entries, and its new copy in the stash of its new ID.
func (s *Store) vacate(ctx context.Context, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	name, id := v.GetName(), readID(s.incoming(t, v.GetName()))
	if !s.ownDisk(name) || !s.hasStash(name, id) && !s.hasStash(name, v.GetNewId()) {
		return model.Errorf(model.NotFound, "the new copy of volume %s is missing on node %s: check that its disk is mounted at %s",
			name, t.GetTo(), s.data(name))
	}
	var err error
	if s.lockedBy(t, name) && t.GetFromNodeId() == t.GetToNodeId() {
		err = s.stashOld(ctx, t, name)
	} else {
		err = s.checkUnused(ctx, t, name)
		if err == nil {
			err = s.lock(t, name)
		}
		if err == nil {
			err = s.checkUnused(ctx, t, name) // a container may have run until the lock
		}
	}
	if err != nil {
		return err
	}
	return s.renameStash(name, id, v.GetNewId())
}

// stashOld moves the entries of a locked volume into the stash of its ID, as the old copy of a transfer.
func (s *Store) stashOld(ctx context.Context, t *skepv1.VolumeTransfer, name string) error {
	old := s.oldDir(t.GetId(), name)
	id, err := s.VolumeID(ctx, name)
	if err != nil || stashed(old) && readID(old) != id { // the second: it is retired, and has a new ID
		return err
	}
	if err := errors.Join(s.checkIdle(name), s.makeHidden(old)); err != nil {
		return err
	}
	if err := s.wrote(writeID(old, id)); err != nil {
		return err
	}
	return s.stash(name, id)
}

// retireOnDisk leaves a locked volume empty, and with another ID. The volume stays, because its disk is mounted there.
func (s *Store) retireOnDisk(ctx context.Context, t *skepv1.VolumeTransfer, name string) error {
	if err := s.stashOld(ctx, t, name); err != nil {
		return err
	}
	if err := s.setID(name, ""); err != nil {
		return err
	}
	return s.unlock(s.dir(name))
}

// undoOnDisk reverses installOnDisk, as far as that got.
func (s *Store) undoOnDisk(t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	name := v.GetName()
	if isNew(s.dir(name), v) {
		if err := s.lock(t, name); err != nil {
			return err
		}
		if err := s.stash(name, v.GetNewId()); err != nil {
			return err
		}
		if err := s.setID(name, readID(s.oldDir(t.GetId(), name))); err != nil {
			return err
		}
	}
	if !s.lockedBy(t, name) {
		return nil
	}
	if err := s.renameStash(name, v.GetNewId(), readID(s.incoming(t, name))); err != nil {
		return err
	}
	// The old copy is current again. A later transfer may stash it, and the purge of this one must not delete that.
	if err := s.wrote(os.RemoveAll(s.oldDir(t.GetId(), name))); err != nil {
		return err
	}
	return s.unlockVolume(name)
}

// setID changes the ID of a volume. Without one, it gets a new one when that is asked for.
func (s *Store) setID(name, id string) error {
	if id != "" {
		return s.wrote(writeID(s.dir(name), id))
	}
	if err := os.Remove(filepath.Join(s.dir(name), idFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the id of volume %s: %w", name, err)
	}
	return s.wrote(atomicfile.SyncDir(s.dir(name)))
}
