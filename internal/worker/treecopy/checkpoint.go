package treecopy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// timeResolution is the coarsest resolution of a file's change time.
const timeResolution = time.Second

// SettleTime is how long before a checkpoint a file must have last changed for its change time to be reliable.
const SettleTime = 2 * timeResolution

// A Checkpoint tells which files can change without a new change time.
//
// A write through mmap sets the time only if its page was clean, and so does a write within the resolution of the time.
// A checkpoint cleans all pages. A file that has not changed since then gets a new time with its next write.
type Checkpoint struct {
	at time.Time
	// unreliable is set for a file system that has no clean pages.
	unreliable bool
}

// NewCheckpoint writes the file system of a directory to disk.
func NewCheckpoint(dir string) (Checkpoint, error) {
	var fs unix.Statfs_t
	c := Checkpoint{at: time.Now()}
	if err := errors.Join(unix.Statfs(dir, &fs), Sync(dir)); err != nil {
		return c, err
	}
	c.unreliable = fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC
	return c, nil
}

// Time returns when the checkpoint was made.
func (c Checkpoint) Time() time.Time { return c.at }

// CheckpointAt stands for a checkpoint that was made at an earlier time.
func (c Checkpoint) CheckpointAt(at time.Time) Checkpoint {
	return Checkpoint{at.Round(0), c.unreliable}
}

// settled reports whether the next write to a file will change its change time.
func (c Checkpoint) settled(f *file) bool {
	now := time.Now()
	clockSet := (now.Sub(c.at) - now.Round(0).Sub(c.at.Round(0))).Abs() > timeResolution/2
	return !c.unreliable && !clockSet && time.Unix(f.stat.Ctim.Unix()).Before(c.at.Add(-SettleTime))
}

// Touch gives a new change time to the regular files of a tree that may have changed unnoticed since a program read them
// after the checkpoint. That program then reads them again. It reports whether there were any.
func (c Checkpoint) Touch(ctx context.Context, dir string) (touched bool, err error) {
	err = walk(ctx, dir, func(f *file) error {
		if !f.is(unix.S_IFREG) || c.settled(f) {
			return nil
		}
		touched = true
		err := unix.UtimesNano(procPath(f.fd), []unix.Timespec{f.stat.Atim, {Nsec: unix.UTIME_OMIT}})
		if err != nil && !errors.Is(err, unix.EPERM) { // it is immutable or append-only, so it cannot be mapped for writing
			return fmt.Errorf("touch %q: %w", f.path, err)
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
