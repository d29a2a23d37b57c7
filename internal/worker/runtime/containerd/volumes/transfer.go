package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// A transfer keeps its copies in directories that no container can mount. Each has the layout of a volume, and enters or
// leaves Config.Dir by one rename:
//
//	.transfers/ID/new/NAME  the new copy; it has an idFile only while it is complete
//	.transfers/ID/old/NAME  the old copy, after it was retired
//
// A volume's directory arrives before its record, and leaves after it. If a crash separates the two, the leader repeats
// the call, and holds the volume's tasks until then.
const transfersDir = ".transfers"

var _ runtime.VolumeTransfers = (*Store)(nil)

func (s *Store) newDir(transfer, name string) string {
	return filepath.Join(s.cfg.Dir, transfersDir, transfer, "new", name)
}

func (s *Store) oldDir(transfer, name string) string {
	return filepath.Join(s.cfg.Dir, transfersDir, transfer, "old", name)
}

// incoming returns the directory that becomes a volume when a transfer is installed.
func (s *Store) incoming(t *skepv1.VolumeTransfer, name string) string {
	if t.GetKind() == skepv1.VolumeTransfer_REVERT {
		return s.oldDir(t.GetReverts(), name)
	}
	return s.newDir(t.GetId(), name)
}

// eachVolume calls f for the volumes of a transfer that has not been undone, each under its lock.
func (s *Store) eachVolume(ctx context.Context, t *skepv1.VolumeTransfer, f func(*skepv1.TransferredVolume) error) error {
	return s.eachLocked(ctx, t, func(v *skepv1.TransferredVolume) error {
		if _, undone := s.undone.Load(t.GetId()); undone { // the call was delayed
			return model.Errorf(model.Precondition, "the transfer of volume %s has ended", v.GetName())
		}
		return f(v)
	})
}

func (s *Store) eachLocked(ctx context.Context, t *skepv1.VolumeTransfer, f func(*skepv1.TransferredVolume) error) error {
	if !validID.MatchString(t.GetId()) || t.GetKind() == skepv1.VolumeTransfer_REVERT && !validID.MatchString(t.GetReverts()) {
		return model.Errorf(model.Invalid, "invalid ID of a transfer")
	}
	for _, v := range t.GetVolumes() {
		if err := docker.ValidateVolumeName(v.GetName()); err != nil {
			return err
		}
		unlock, err := s.transferring.Lock(ctx, t.GetId()+"/"+v.GetName())
		if err != nil {
			return err
		}
		err = f(v)
		if unlock(); err != nil {
			return err
		}
	}
	return nil
}

// checkOld returns an error if a move no longer finds the volume that it began with. Other transfers replace whatever is
// there.
func (s *Store) checkOld(ctx context.Context, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	if t.GetKind() != skepv1.VolumeTransfer_MOVE {
		return nil
	}
	_, err := s.VolumeDir(ctx, v.GetName(), v.GetOldId())
	return err
}

// checkVacant returns an error if a transfer would have to overwrite a volume.
func (s *Store) checkVacant(t *skepv1.VolumeTransfer, name string) error {
	if _, err := os.Lstat(s.dir(name)); s.get(name) != nil || !errors.Is(err, fs.ErrNotExist) {
		return model.Errorf(model.Exists, "node %s has another volume named %s, and Skep never merges or overwrites volumes", t.GetTo(), name)
	}
	return nil
}

// SendVolume implements runtime.VolumeTransfers.
func (s *Store) SendVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error {
	if len(t.GetVolumes()) != 1 {
		return model.Errorf(model.Invalid, "one volume is sent at a time")
	}
	v := t.GetVolumes()[0]
	return treecopy.Send(ctx, conn, s.data(v.GetName()), func() error {
		if why := s.fixed(v.GetName()); why != "" {
			return model.Errorf(model.Precondition, "volume %s cannot move: %s", v.GetName(), why)
		}
		return s.checkOld(ctx, t, v)
	})
}

// ReceiveVolume implements runtime.VolumeTransfers.
func (s *Store) ReceiveVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error {
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		dir := s.newDir(t.GetId(), v.GetName())
		if err := s.makeHidden(filepath.Join(dir, "_data")); err != nil {
			return err
		}
		return treecopy.Receive(ctx, conn, filepath.Join(dir, "_data"), func(complete bool) error {
			if !complete {
				return errors.Join(s.checkVacant(t, v.GetName()), os.RemoveAll(filepath.Join(dir, idFile)))
			}
			return writeID(dir, v.GetNewId())
		})
	})
}

// FillVolumes implements runtime.VolumeFiles.
func (s *Store) FillVolumes(ctx context.Context, t *skepv1.VolumeTransfer, fill func(dir string) error) error {
	dir, err := s.Scratch()
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // or else the next daemon does
	if err := fill(dir); err != nil {
		return err
	}
	if err := treecopy.Sync(dir); err != nil {
		return err
	}
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		from, to := filepath.Join(dir, v.GetName()), s.newDir(t.GetId(), v.GetName())
		if !isDir(from) || !isDir(filepath.Join(from, "_data")) {
			return model.Errorf(model.Precondition, "the backup does not contain volume %s", v.GetName())
		}
		if err := errors.Join(os.RemoveAll(to), s.makeHidden(to), rename(filepath.Join(from, "_data"), filepath.Join(to, "_data"))); err != nil {
			return err
		}
		return writeID(to, v.GetNewId())
	})
}

// InstallVolumes implements runtime.VolumeTransfers.
func (s *Store) InstallVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		name, from := v.GetName(), s.incoming(t, v.GetName())
		if _, err := os.Lstat(from); err == nil {
			if err := s.install(t, v, from); err != nil {
				return err
			}
		}
		if readID(s.dir(name)) != v.GetNewId() {
			return model.Errorf(model.NotFound, "the new copy of volume %s is missing on node %s", name, t.GetTo())
		}
		return errors.Join(s.unlock(name), s.register(name, v.GetLabels()))
	})
}

func (s *Store) install(t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume, from string) error {
	if t.GetKind() == skepv1.VolumeTransfer_REVERT {
		if err := writeID(from, v.GetNewId()); err != nil {
			return err
		}
	}
	if readID(from) != v.GetNewId() || !isDir(filepath.Join(from, "_data")) {
		return model.Errorf(model.Precondition, "the new copy of volume %s is incomplete", v.GetName())
	}
	if t.GetFromNodeId() == t.GetToNodeId() && readID(s.dir(v.GetName())) != v.GetNewId() {
		if err := s.retire(t, v.GetName()); err != nil {
			return err
		}
	}
	if err := s.checkVacant(t, v.GetName()); err != nil {
		return err
	}
	return rename(from, s.dir(v.GetName()))
}

// RetireVolumes implements runtime.VolumeTransfers.
func (s *Store) RetireVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error { return s.retire(t, v.GetName()) })
}

// retire hides a volume, if the transfer has locked it.
func (s *Store) retire(t *skepv1.VolumeTransfer, name string) error {
	if id, _, err := s.lockOf(name); err != nil || id != t.GetId() {
		return err
	}
	return s.hide(name, s.oldDir(t.GetId(), name))
}

// hide turns a volume into a hidden directory.
func (s *Store) hide(name, to string) error {
	if err := s.checkIdle(name); err != nil {
		return err
	}
	if err := errors.Join(s.makeHidden(filepath.Dir(to)), s.cfg.Records.Delete(name)); err != nil {
		return err
	}
	if err := rename(s.dir(name), to); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.all, name)
	s.mu.Unlock()
	s.publish(events.ActionDestroy, name)
	return nil
}

// register gives the directory of a volume a record.
func (s *Store) register(name string, labels map[string]string) error {
	if s.get(name) != nil {
		return nil
	}
	v := &record{Name: name, Created: time.Now().UTC(), Labels: labels}
	if err := s.cfg.Records.Put(name, v); err != nil {
		return err
	}
	s.mu.Lock()
	s.all[name] = v
	s.mu.Unlock()
	s.publish(events.ActionCreate, name)
	return nil
}

// UndoTransfer implements runtime.VolumeTransfers.
func (s *Store) UndoTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error {
	s.undone.Store(t.GetId(), true)
	err := s.eachLocked(ctx, t, func(v *skepv1.TransferredVolume) error {
		name, old := v.GetName(), s.oldDir(t.GetId(), v.GetName())
		if id := readID(s.dir(name)); id != "" && id == v.GetNewId() {
			if err := s.hide(name, s.incoming(t, name)); err != nil {
				return err
			}
		}
		if isDir(old) {
			if err := rename(old, s.dir(name)); err != nil {
				return err
			}
		}
		if id, _, err := s.lockOf(name); err != nil || id != t.GetId() {
			return err
		}
		if err := s.register(name, v.GetLabels()); err != nil {
			return err
		}
		return s.unlock(name)
	})
	if err != nil {
		return err
	}
	return s.PurgeTransfer(ctx, t)
}

// PurgeTransfer implements runtime.VolumeTransfers.
func (s *Store) PurgeTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error {
	if err := s.eachLocked(ctx, t, func(*skepv1.TransferredVolume) error { return nil }); err != nil { // it checks the ID
		return err
	}
	return os.RemoveAll(filepath.Join(s.cfg.Dir, transfersDir, t.GetId()))
}

// makeHidden creates a directory below transfersDir, which only root may enter.
func (s *Store) makeHidden(dir string) error {
	return errors.Join(os.MkdirAll(filepath.Join(s.cfg.Dir, transfersDir), 0o700), os.MkdirAll(dir, 0o755))
}

// rename moves a directory to a free name, and returns when that is on disk.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("move the directory of a volume: %w", err)
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from)))
}
