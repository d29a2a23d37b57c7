package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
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

// A standby has two directories, each with the layout of volumes, and a file that names the complete one:
//
//	.transfers/ID/0/NAME
//	.transfers/ID/1/NAME
//	.transfers/ID/seal     a skepv1.StandbySeal
//	.transfers/ID/checks   see manifests.go
//
// Nothing writes to the sealed directory. Store.transferring has a lock for the seal, and one for each volume's directory,
// which its receiver holds while it is connected.
const sealFile = "seal"

// A standby leaves a tenth of its disk free, within these bounds.
const (
	minStandbyReserve = 64 << 20
	maxStandbyReserve = 10 << 30
)

var _ runtime.Standbys = (*Store)(nil)

func (s *Store) standbyDir(t *skepv1.VolumeTransfer) string {
	return filepath.Join(s.cfg.Dir, transfersDir, t.GetStandby().GetId())
}

// standbyCopy returns the copy of a volume in one of a standby's directories, or that directory for "".
func (s *Store) standbyCopy(t *skepv1.VolumeTransfer, directory uint32, name string) string {
	return volumeCopy{s.standbyDir(t), directory, name}.dir()
}

// checkStandby checks the parts of a transfer that become paths.
func checkStandby(t *skepv1.VolumeTransfer) error {
	if !validID.MatchString(t.GetStandby().GetId()) || t.GetStandby().GetDirectory() > 1 || len(t.GetVolumes()) == 0 {
		return model.Errorf(model.Invalid, "invalid standby copy")
	}
	for _, v := range t.GetVolumes() {
		if err := docker.ValidateVolumeName(v.GetName()); err != nil {
			return err
		}
	}
	return nil
}

// readSeal returns the seal in the directory of a standby, or nil if it has none.
func readSeal(standby string) (seal *skepv1.StandbySeal, _ error) {
	data, err := os.ReadFile(filepath.Join(standby, sealFile))
	if err == nil {
		seal = new(skepv1.StandbySeal)
		err = proto.Unmarshal(data, seal)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the state of the standby copy in %s: %w", standby, err)
	}
	return seal, nil
}

// standbySpace returns the free space of the volumes' disk, and how much of it a standby must not use.
func (s *Store) standbySpace() (free, reserve uint64, _ error) {
	var st unix.Statfs_t
	err := unix.Statfs(s.cfg.Dir, &st)
	return st.Bavail * uint64(st.Bsize), min(max(st.Blocks*uint64(st.Bsize)/10, minStandbyReserve), maxStandbyReserve), err
}

// DescribeStandby implements runtime.Standbys.
func (s *Store) DescribeStandby(ctx context.Context, t *skepv1.VolumeTransfer) (_ *skepv1.StandbySeal, room uint64, _ error) {
	if err := checkStandby(t); err != nil {
		return nil, 0, err
	}
	seal, err := readSeal(s.standbyDir(t))
	if err != nil {
		return nil, 0, err
	}
	if seal != nil {
		seal.Volumes = slices.DeleteFunc(seal.Volumes, func(v *skepv1.TransferredVolume) bool {
			return !isDir(filepath.Join(s.standbyCopy(t, seal.GetDirectory(), v.GetName()), "_data"))
		})
	}
	if t.GetFromLost() { // a failover needs no room, and must not wait for the measurement
		return seal, 0, nil
	}
	used, _ := walkSize(ctx, s.standbyDir(t), allocated) // it is missing before the first round
	free, reserve, err := s.standbySpace()
	room = free + uint64(max(used, 0))
	return seal, room - min(room, reserve), err
}

// receivedRound is the last round of a connected receiver, if that has completed.
type receivedRound struct {
	newID string
	// manifest may be called under the lock of the seal, without which the receiver begins no change.
	manifest treecopy.ManifestFunc
}

// receiveStandby is ReceiveVolume for the rounds of a standby.
func (s *Store) receiveStandby(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error {
	if err := checkStandby(t); err != nil {
		return err
	}
	v := t.GetVolumes()[0]
	c := volumeCopy{s.standbyDir(t), t.GetStandby().GetDirectory(), v.GetName()}
	dir := c.dir()
	unlock, err := s.transferring.Lock(ctx, dir)
	if err != nil {
		return err
	}
	defer unlock()
	defer s.received.Delete(dir)
	_, reserve, err := s.standbySpace()
	if err := errors.Join(err, s.beginChange(ctx, t, dir)); err != nil {
		return err
	}
	if err := s.makeHidden(c.data()); err != nil {
		return err
	}
	if err := c.discardDamage(); err != nil {
		return err
	}
	err = treecopy.Receive(ctx, conn, c.data(), reserve, treecopy.Hooks{
		Begin: func() error { return s.wrote(cmp.Or(s.beginChange(ctx, t, dir), c.checkUndamaged())) },
		Complete: func(manifest treecopy.ManifestFunc) error {
			s.received.Store(dir, receivedRound{v.GetNewId(), manifest})
			return s.wrote(nil)
		},
	})
	if model.KindOf(err) == model.Exhausted && s.beginChange(ctx, t, dir) == nil { // the partial copy only takes space
		return errors.Join(err, c.remove())
	}
	return err
}

// beginChange fails for a copy in the sealed directory, and keeps any other from being sealed until its round is complete.
func (s *Store) beginChange(ctx context.Context, t *skepv1.VolumeTransfer, dir string) error {
	unlock, err := s.transferring.Lock(ctx, s.standbyDir(t))
	if err != nil {
		return err
	}
	defer unlock()
	s.received.Delete(dir)
	switch seal, err := readSeal(s.standbyDir(t)); {
	case err != nil || seal == nil:
		return err
	case seal.GetDirectory() == t.GetStandby().GetDirectory():
		return model.Errorf(model.Unavailable, "the round would overwrite the complete standby copy")
	default: // a daemon may have died before the seal was on disk
		return atomicfile.SyncDir(s.standbyDir(t))
	}
}

// SealStandby implements runtime.Standbys.
func (s *Store) SealStandby(ctx context.Context, t *skepv1.VolumeTransfer) error {
	if err := checkStandby(t); err != nil {
		return err
	}
	unlock, err := s.transferring.Lock(ctx, s.standbyDir(t))
	if err != nil {
		return err
	}
	defer unlock()
	seal := &skepv1.StandbySeal{
		Directory: t.GetStandby().GetDirectory(), Time: t.GetStandby().GetTime(), Volumes: t.GetVolumes(), ManifestHashes: map[string][]byte{},
	}
	for _, v := range t.GetVolumes() {
		c := volumeCopy{s.standbyDir(t), seal.GetDirectory(), v.GetName()}
		found, _ := s.received.Load(c.dir())
		round, isComplete := found.(receivedRound)
		if !isComplete || round.newID != v.GetNewId() {
			return model.Errorf(model.Unavailable, "the copy of volume %s was interrupted", v.GetName())
		}
		seal.ManifestHashes[v.GetName()], err = s.writeManifest(c, round.manifest)
		if err != nil {
			return err
		}
	}
	data, err := proto.Marshal(seal)
	if err != nil {
		return err
	}
	if err := s.wrote(atomicfile.Write(filepath.Join(s.standbyDir(t), sealFile), data, 0o600)); err != nil {
		return err
	}
	select {
	case s.sealed <- struct{}{}:
	default: // already signaled
	}
	return s.dropUnsealed(t)
}

// dropUnsealed deletes the copies of volumes that a standby no longer includes, in the directory that was just sealed.
func (s *Store) dropUnsealed(t *skepv1.VolumeTransfer) error {
	dir := s.standbyCopy(t, t.GetStandby().GetDirectory(), "")
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains(transfers.Names(t), e.Name()) {
			err = errors.Join(err, volumeCopy{s.standbyDir(t), t.GetStandby().GetDirectory(), e.Name()}.remove())
		}
	}
	return err
}

// lockSealed waits until no round can change a standby, and returns its transfer with the sealed directory filled in.
// Other transfers are returned as they are.
func (s *Store) lockSealed(ctx context.Context, t *skepv1.VolumeTransfer) (_ *skepv1.VolumeTransfer, unlock func(), _ error) {
	if !transfers.UsesStandby(t) {
		return t, func() {}, nil
	}
	if err := checkStandby(t); err != nil {
		return nil, nil, err
	}
	unlock, err := s.lockStandby(ctx, s.standbyDir(t), transfers.Names(t))
	if err != nil {
		return nil, nil, err
	}
	seal, err := readSeal(s.standbyDir(t))
	if err == nil && !transfers.Covers(seal, t) {
		err = model.Errorf(model.NotFound, "node %s has no complete standby copy of these volumes", t.GetTo())
	}
	if err != nil {
		unlock()
		return nil, nil, err
	}
	t = proto.CloneOf(t)
	t.Standby.Directory = seal.GetDirectory()
	return t, unlock, nil
}

// lockStandby waits until the copies of some volumes have no receivers, and locks them and the seal.
func (s *Store) lockStandby(ctx context.Context, standby string, names []string) (unlock func(), _ error) {
	var dirs []string
	for _, name := range names {
		dirs = append(dirs, volumeCopy{standby, 0, name}.dir(), volumeCopy{standby, 1, name}.dir())
	}
	unlockDirs, err := s.transferring.LockAll(ctx, dirs)
	if err != nil {
		return nil, err
	}
	unlockSeal, err := s.transferring.Lock(ctx, standby) // last, as in a receiver
	if err != nil {
		unlockDirs()
		return nil, err
	}
	return func() { unlockSeal(); unlockDirs() }, nil
}
