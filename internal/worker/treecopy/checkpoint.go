package treecopy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
)

// timeResolution is the coarsest resolution of a file's change time.
const timeResolution = time.Second

// SettleTime is how long before a checkpoint a file must have last changed for its change time to be reliable.
const SettleTime = 2 * timeResolution

// A Checkpoint tells which files can change without a new change time.
//
// A write through mmap sets the time only if its page was clean, and so does a write within the resolution of the time.
// A checkpoint cleans all pages. A file that has not changed since then gets a new time with its next write.
//
// Every file has changed since the zero Checkpoint.
type Checkpoint struct {
	at time.Time
	// unreliable is set for a file system that has no clean pages.
	unreliable bool
	// remote is set for a file system that is not known to take its times from this machine's clock.
	remote bool
	// mounted is set if a file system is mounted at or below one of the directories.
	mounted bool
}

// zfsMagic is the type of OpenZFS, which is not part of Linux.
const zfsMagic = 0x2fc12fc1

// NewCheckpoint writes the file systems of directories to disk, and those that are mounted below them.
func NewCheckpoint(dirs ...string) (Checkpoint, error) {
	c := Checkpoint{at: time.Now()}
	mounts, err := mountsIn(dirs)
	if err != nil {
		return c, err
	}
	c.mounted = len(mounts) > 0
	for _, dir := range slices.Concat(dirs, mounts) {
		var fs unix.Statfs_t
		if err := errors.Join(unix.Statfs(dir, &fs), Sync(dir)); err != nil {
			return c, err
		}
		switch uint32(fs.Type) {
		case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic:
		case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC:
			c.unreliable = true
		default:
			c.remote = true
		}
	}
	return c, nil
}

// mountsIn returns the directories at and below dirs on which a file system is mounted.
func mountsIn(dirs []string) (points []string, _ error) {
	for _, dir := range dirs {
		resolved, err := filepath.EvalSymlinks(dir)
		if err != nil {
			return nil, err
		}
		list, err := mountinfo.GetMounts(mountinfo.PrefixFilter(resolved))
		if err != nil {
			return nil, fmt.Errorf("list the mounts: %w", err)
		}
		for _, m := range list {
			if info, err := os.Lstat(m.Mountpoint); err == nil && info.IsDir() { // another mount may hide it
				points = append(points, m.Mountpoint)
			}
		}
	}
	return points, nil
}

// Mounted reports whether a file system is mounted at or below one of the checkpoint's directories.
func (c Checkpoint) Mounted() bool { return c.mounted }

// Time returns when the checkpoint was made.
func (c Checkpoint) Time() time.Time { return c.at }

// CheckpointAt stands for a checkpoint that was made at an earlier time.
func (c Checkpoint) CheckpointAt(at time.Time) Checkpoint {
	c.at = at.Round(0)
	return c
}

// Earlier returns a checkpoint since which also those files count as changed that did so within d before c.
func (c Checkpoint) Earlier(d time.Duration) Checkpoint {
	c.at = c.at.Add(-d)
	return c
}

// settled reports whether the next write to a file will change its change time.
func (c Checkpoint) settled(f *file) bool { return c.predates(&f.Stat) }

// predates reports whether an entry last changed well before the checkpoint.
func (c Checkpoint) predates(stat *unix.Stat_t) bool {
	now := time.Now()
	clockSet := (now.Sub(c.at) - now.Round(0).Sub(c.at.Round(0))).Abs() > timeResolution/2
	return !c.unreliable && !clockSet && time.Unix(stat.Ctim.Unix()).Before(c.at.Add(-SettleTime))
}

// Touch gives a new change time to the regular files of a tree that may have changed unnoticed since a program read them
// after the checkpoint. That program then reads them again. It reports whether there were any.
func (c Checkpoint) Touch(ctx context.Context, dir string) (touched bool, err error) {
	err = walk(ctx, dir, func(f *file) error {
		if !f.Is(unix.S_IFREG) || c.settled(f) {
			return nil
		}
		touched = true
		err := unix.UtimesNano(safepath.Proc(f.FD), []unix.Timespec{f.Stat.Atim, {Nsec: unix.UTIME_OMIT}})
		if err != nil && !errors.Is(err, unix.EPERM) { // it is immutable or append-only, so it cannot be mapped for writing
			return fmt.Errorf("touch %q: %w", f.Path, err)
		}
		return nil
	})
	return touched, err
}

// Sync writes the file system of a directory to disk.
func Sync(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err := errors.Join(unix.Syncfs(int(f.Fd())), f.Close()); err != nil {
		return fmt.Errorf("write files to disk: %w", err)
	}
	return nil
}
