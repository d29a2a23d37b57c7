package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// A volume must be able to leave a full disk, although locking and hiding it take a few blocks. These come from a
// ballast file. Tasks may take the freed space first, so the lock is written before they stop, and later only renamed.
const (
	ballastFile = transfersDir + "/ballast"
	ballastSize = 1 << 20
	ballastStep = 128 << 10
	// ballastMargin must be free for the ballast to grow, so that it never takes the last space.
	ballastMargin = 16 * ballastSize
)

// fillBallast gives the ballast its full size, if the disk has room.
func (s *Store) fillBallast() {
	path := filepath.Join(s.cfg.Dir, ballastFile)
	if free, err := freeBytes(s.cfg.Dir); err != nil || free < ballastMargin || os.MkdirAll(filepath.Dir(path), 0o700) != nil {
		return
	}
	if f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600); err == nil {
		_ = errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, ballastSize), f.Close()) // without it, ReserveVolumes fails on a full disk
	}
}

// shrinkBallast frees some space, and reports whether there was any to free.
func (s *Store) shrinkBallast() bool {
	f, err := os.OpenFile(filepath.Join(s.cfg.Dir, ballastFile), os.O_WRONLY, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it holds no data
	info, err := f.Stat()
	// A journaling file system reuses blocks only after a sync.
	return err == nil && info.Size() > 0 && f.Truncate(max(0, info.Size()-ballastStep)) == nil && f.Sync() == nil
}

// withRoom returns a function that repeats f while it fails for lack of space, and the ballast can give some.
func (s *Store) withRoom(f func(*skepv1.TransferredVolume) error) func(*skepv1.TransferredVolume) error {
	return func(v *skepv1.TransferredVolume) error {
		for {
			if err := f(v); !errors.Is(err, unix.ENOSPC) || !s.shrinkBallast() {
				return err
			}
		}
	}
}

// ReserveVolumes implements runtime.VolumeTransfers.
func (s *Store) ReserveVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, s.withRoom(func(v *skepv1.TransferredVolume) error {
		if s.get(v.GetName()) == nil {
			return nil
		}
		err := s.prepareLock(t, v.GetName())
		if errors.Is(err, unix.ENOSPC) {
			return model.Errorf(model.Exhausted, "there is no room for the lock of volume %s, so its tasks were not stopped: "+
				"delete a few files on the disk of %s, and try again: %w", v.GetName(), s.cfg.Dir, unix.ENOSPC)
		}
		return err
	}))
}

// prepareLock writes the nextLockFile of a transfer, unless it exists.
func (s *Store) prepareLock(t *skepv1.VolumeTransfer, name string) error {
	what := "its move to node "
	if t.GetKind() != skepv1.VolumeTransfer_MOVE {
		what = "its replacement with another copy on node "
	}
	text := t.GetId() + "\n" + what + t.GetTo() + "\n"
	if s.guard(name, nextLockFile) == text {
		return nil
	}
	if err := os.MkdirAll(s.dir(name), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(s.dir(name), nextLockFile), []byte(text), 0o600)
}

// freeBytes returns the free space of a directory's file system.
func freeBytes(dir string) (uint64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return st.Bavail * uint64(st.Bsize), err
}
