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
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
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
//	.transfers/ID.deleted   both, while they are being deleted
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
	switch {
	case t.GetKind() == skepv1.VolumeTransfer_REVERT:
		return s.oldDir(t.GetReverts(), name)
	case transfers.UsesStandby(t):
		return s.standbyCopy(t, t.GetStandby().GetDirectory(), name)
	default:
		return s.newDir(t.GetId(), name)
	}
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
// there. No transfer takes over the lock of another: the volume may be outdated, and a move or an undo would
// put it to use.
func (s *Store) checkOld(ctx context.Context, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	if transfers.Relocates(t) {
		if _, err := s.VolumeDir(ctx, v.GetName(), v.GetOldId()); err != nil {
			return err
		}
	}
	id, what, err := s.lockOf(v.GetName())
	if err != nil || id == "" || id == t.GetId() {
		return err
	}
	return s.locked(model.Precondition, v.GetName(), what)
}

// isNew reports whether a directory holds the complete new copy of a volume.
func isNew(dir string, v *skepv1.TransferredVolume) bool {
	return v.GetNewId() != "" && readID(dir) == v.GetNewId()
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
	sender := treecopy.NewSender(s.data(v.GetName()), func() error {
		if err := s.checkOld(ctx, t, v); err != nil {
			return err
		}
		if why := s.fixed(v.GetName()); why != "" {
			return model.Errorf(model.Precondition, "volume %s cannot move: %s", v.GetName(), why)
		}
		return nil
	})
	s.senders.Store(v.GetNewId(), sender)
	defer s.senders.CompareAndDelete(v.GetNewId(), sender)
	return sender.Serve(ctx, conn)
}

// ReceiveVolume implements runtime.VolumeTransfers.
func (s *Store) ReceiveVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error {
	if transfers.IsFailover(t) {
		return s.receiveStandby(ctx, t, conn)
	}
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		dir := s.newDir(t.GetId(), v.GetName())
		if err := s.checkVacant(t, v.GetName()); err != nil {
			return err
		}
		if err := s.makeHidden(filepath.Join(dir, "_data")); err != nil {
			return err
		}
		return treecopy.Receive(ctx, conn, filepath.Join(dir, "_data"), 0, treecopy.Hooks{
			Begin: func() error {
				return errors.Join(s.checkVacant(t, v.GetName()), os.RemoveAll(filepath.Join(dir, idFile)))
			},
			Complete: func(treecopy.ManifestFunc) error { return writeID(dir, v.GetNewId()) },
		})
	})
}

// FillVolumes implements runtime.VolumeFiles.
func (s *Store) FillVolumes(ctx context.Context, t *skepv1.VolumeTransfer, fill func(*skepv1.VolumeTransfer, string) error) error {
	rest := proto.CloneOf(t)
	rest.Volumes = nil
	for _, v := range t.GetVolumes() {
		if t.GetInPlace() && s.isFilled(t, v) { // the call was repeated, and there is no room for another copy
			continue
		}
		if !s.ownDisk(v.GetName()) {
			rest.Volumes = append(rest.Volumes, v)
			continue
		}
		one := proto.CloneOf(t)
		one.Volumes = []*skepv1.TransferredVolume{v}
		if err := s.fillOnDisk(ctx, one, fill); err != nil {
			return err
		}
	}
	if len(rest.GetVolumes()) == 0 {
		return nil
	}
	return s.fillHidden(ctx, rest, fill)
}

func notInBackup(name string) error {
	return model.Errorf(model.Precondition, "the backup does not contain volume %s", name)
}

// fillHidden makes the new copies of a transfer below transfersDir.
func (s *Store) fillHidden(ctx context.Context, t *skepv1.VolumeTransfer, fill func(*skepv1.VolumeTransfer, string) error) error {
	dir, err := s.Scratch()
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // or else the next daemon does
	if err := fill(t, dir); err != nil {
		return err
	}
	if err := treecopy.Sync(dir); err != nil {
		return err
	}
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		from, to := filepath.Join(dir, v.GetName()), s.newDir(t.GetId(), v.GetName())
		if isNew(to, v) || isNew(s.dir(v.GetName()), v) { // the call was repeated
			return nil
		}
		if !isDir(from) || !isDir(filepath.Join(from, "_data")) {
			return notInBackup(v.GetName())
		}
		if err := errors.Join(os.RemoveAll(to), s.makeHidden(to)); err != nil {
			return err
		}
		if err := s.rename(filepath.Join(from, "_data"), filepath.Join(to, "_data")); err != nil {
			return err
		}
		return s.wrote(writeID(to, v.GetNewId()))
	})
}

// InstallVolumes implements runtime.VolumeTransfers.
func (s *Store) InstallVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	t, unlock, err := s.lockSealed(ctx, t)
	if err != nil {
		return err
	}
	defer unlock()
	return s.eachVolume(ctx, t, s.withRoom(func(v *skepv1.TransferredVolume) (err error) {
		if stashed(s.incoming(t, v.GetName())) {
			err = s.installOnDisk(ctx, t, v)
		} else if !isNew(s.dir(v.GetName()), v) {
			err = s.install(ctx, t, v)
		}
		if err != nil {
			return err
		}
		return s.register(v.GetName(), v.GetLabels())
	}))
}

// install prepares the new copy while it is hidden, so that a repeated call does not change a volume that is in use.
func (s *Store) install(ctx context.Context, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	name, from := v.GetName(), s.incoming(t, v.GetName())
	if !isDir(filepath.Join(from, "_data")) {
		return model.Errorf(model.NotFound, "the new copy of volume %s is missing on node %s", name, t.GetTo())
	}
	if s.ownDisk(name) {
		return model.Errorf(model.Precondition, "the new copy of volume %s is not on the disk that is mounted for it at %s: unmount that",
			name, s.data(name))
	}
	if t.GetKind() == skepv1.VolumeTransfer_REVERT || transfers.UsesStandby(t) {
		if err := s.wrote(writeID(from, v.GetNewId())); err != nil {
			return err
		}
	}
	if !isNew(from, v) {
		return model.Errorf(model.Precondition, "the new copy of volume %s is incomplete", name)
	}
	if err := s.unlock(from); err != nil { // a retired copy has kept its lock
		return err
	}
	if err := s.guardNew(t, from); err != nil {
		return err
	}
	if t.GetFromNodeId() == t.GetToNodeId() {
		if err := s.retire(ctx, t, name); err != nil {
			return err
		}
	}
	if err := s.checkVacant(t, name); err != nil {
		return err
	}
	return s.rename(from, s.dir(name))
}

// guardNew protects a new copy from pruning. No container does until its task starts.
func (s *Store) guardNew(t *skepv1.VolumeTransfer, dir string) error {
	if len(t.GetSlots()) == 0 {
		return nil
	}
	return s.wrote(atomicfile.Write(filepath.Join(dir, pruneGuardFile), []byte(t.GetSlots()[0].GetService()), 0o600))
}

// RetireVolumes implements runtime.VolumeTransfers.
func (s *Store) RetireVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, s.withRoom(func(v *skepv1.TransferredVolume) error { return s.retire(ctx, t, v.GetName()) }))
}

// retire hides a volume, if the transfer has locked it.
func (s *Store) retire(ctx context.Context, t *skepv1.VolumeTransfer, name string) error {
	if id, _, err := s.lockOf(name); err != nil || id != t.GetId() {
		return err
	}
	if s.ownDisk(name) {
		return s.retireOnDisk(ctx, t, name)
	}
	return s.hide(name, s.oldDir(t.GetId(), name))
}

// hide turns a volume into a hidden directory.
func (s *Store) hide(name, to string) error {
	if err := s.checkIdle(name); err != nil {
		return err
	}
	if err := s.makeHidden(filepath.Dir(to)); err != nil {
		return err
	}
	if err := s.wrote(s.cfg.Records.Delete(name)); err != nil {
		return err
	}
	err := s.rename(s.dir(name), to)
	if err != nil && isDir(s.dir(name)) { // otherwise only the sync has failed
		return err
	}
	s.mu.Lock()
	delete(s.all, name)
	s.mu.Unlock()
	s.publish(events.ActionDestroy, name)
	return err
}

// register gives the directory of a volume a record. It also writes one that it has in memory: hide may have failed after
// deleting it, and one that was made for a directory without a record lacks the labels.
func (s *Store) register(name string, labels map[string]string) error {
	v, had := record{Name: name, Created: time.Now().UTC()}, s.get(name)
	if had != nil {
		v = *had
	}
	if len(v.Labels) == 0 {
		v.Labels = labels
	}
	if err := s.wrote(s.cfg.Records.Put(name, &v)); err != nil {
		return err
	}
	s.mu.Lock()
	s.all[name] = &v
	s.mu.Unlock()
	if had == nil {
		s.publish(events.ActionCreate, name)
	}
	return nil
}

// UndoTransfer implements runtime.VolumeTransfers.
func (s *Store) UndoTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error {
	s.undone.Store(t.GetId(), true)
	sealed, unlock, err := s.lockSealed(ctx, t)
	switch {
	case err == nil:
		defer unlock()
		t = sealed
	case model.KindOf(err) != model.NotFound:
		return err
	case !transfers.HasSource(t): // nothing was installed, and nothing locked
		return nil
	}
	err = s.eachLocked(ctx, t, s.withRoom(func(v *skepv1.TransferredVolume) (err error) {
		if stashed(s.incoming(t, v.GetName())) {
			err = s.undoOnDisk(t, v)
		} else {
			err = s.undo(t, v)
		}
		if err != nil || t.GetKind() == skepv1.VolumeTransfer_REVERT {
			return err
		}
		return s.dropStash(v.GetName(), v.GetNewId())
	}))
	if err != nil {
		return err
	}
	return s.PurgeTransfer(ctx, t)
}

// undo reverses install and the lock, as far as they got.
func (s *Store) undo(t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) error {
	name, old := v.GetName(), s.oldDir(t.GetId(), v.GetName())
	if isNew(s.dir(name), v) {
		if err := s.hide(name, s.incoming(t, name)); err != nil {
			return err
		}
	}
	if isDir(old) {
		if err := s.checkVacant(t, name); err != nil {
			return fmt.Errorf("put back the old copy, which is in %s: %w", old, err)
		}
		if err := s.rename(old, s.dir(name)); err != nil {
			return err
		}
	}
	if id, _, err := s.lockOf(name); err != nil || id != t.GetId() {
		return err
	}
	if err := s.register(name, v.GetLabels()); err != nil {
		return err
	}
	return s.unlock(s.dir(name))
}

// PurgeTransfer implements runtime.VolumeTransfers.
func (s *Store) PurgeTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error {
	if err := s.eachLocked(ctx, t, func(*skepv1.TransferredVolume) error { return nil }); err != nil { // it checks the ID
		return err
	}
	// The copies vanish at once, so that a revert cannot install a partly deleted one.
	dir := filepath.Join(s.cfg.Dir, transfersDir, t.GetId())
	trash := dir + ".deleted"
	defer s.fillBallast()
	if err := s.emptyTrash(t, trash); err != nil || !isDir(dir) {
		return err
	}
	if err := s.rename(dir, trash); err != nil {
		return err
	}
	return s.emptyTrash(t, trash)
}

// emptyTrash deletes the copies of a transfer, with their stashes.
func (s *Store) emptyTrash(t *skepv1.VolumeTransfer, trash string) error {
	for _, v := range t.GetVolumes() {
		old := filepath.Join(trash, "old", v.GetName())
		if stashed(old) {
			if err := s.dropStash(v.GetName(), readID(old)); err != nil {
				return err
			}
		}
	}
	return os.RemoveAll(trash)
}

// makeHidden creates a directory below transfersDir, which only root may enter.
func (s *Store) makeHidden(dir string) error {
	return s.wrote(errors.Join(os.MkdirAll(filepath.Join(s.cfg.Dir, transfersDir), 0o700), os.MkdirAll(dir, 0o755)))
}

// rename moves a directory to a free name, and returns when that is on disk.
func (s *Store) rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("move the directory of a volume: %w", err)
	}
	return s.wrote(errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from))))
}

// wrote passes on the result of a change on disk. Tests stop a transfer at each of these points.
func (s *Store) wrote(err error) error {
	if err == nil && s.afterWrite != nil {
		return s.afterWrite()
	}
	return err
}
