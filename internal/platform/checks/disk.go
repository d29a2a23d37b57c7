package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// Disk space is low when it is below both a fraction of the file system and littleBytes, or below leastBytes:
// the raft log alone allocates space in 64 MB segments.
const (
	littlePart  = 20 // a twentieth
	littleBytes = 10 << 30
	leastBytes  = 512 << 20
)

// Early pruning starts below both pruneStartPercent and pruneStartBytes of free space, and stops at pruneStopPercent or
// pruneStopBytes. On a tiny disk, where those are low already, it goes on to pruneLeastBytes.
const (
	pruneStartPercent, pruneStartBytes = 15, 20 << 30
	pruneStopPercent, pruneStopBytes   = 25, 30 << 30
	pruneLeastBytes                    = leastBytes + 128<<20
)

// A disk is full below fullBytes. Root may still write to the blocks that ext4 reserves for it, unless fewer than
// fullBytesForRoot are free: the file system keeps up to half of those to itself.
const (
	fullBytes        = 1 << 20
	fullBytesForRoot = 32 << 20
)

// SpaceUsage explains a shortage of space. Its methods do not block, and return "" while they do not know.
type SpaceUsage interface {
	// SpaceUsers describes the largest users of the file system.
	SpaceUsers() string
	// SpaceRemedy says how to free the space of the largest.
	SpaceRemedy() string
}

// Space returns the check for free space in a node's data directory. The exact figures are written to log. usage may be
// nil.
func Space(dir string, usage SpaceUsage, log *slog.Logger) Check {
	const writes = "writes of images, logs and the swarm's state "
	const remedy = "free space: `skep disk` shows what uses it"
	warned := false
	return Check{
		Name: nodespec.LacksSpace, Lost: writes + "will soon fail",
		Remedy: remedy, Fresh: 30 * time.Second, Retry: 10 * time.Second,
		Seen: func() string { return describeSpace(dir) },
		Probe: func(context.Context) error {
			var fs unix.Statfs_t
			if err := unix.Statfs(existing(dir), &fs); err != nil {
				return fmt.Errorf("check free space in %s: %w", dir, err)
			}
			text, full := shortage(&fs, dir)
			if text == "" {
				warned = false
				return nil
			}
			if !warned {
				warned = true
				log.Warn("little disk space is left for this node's data", slog.String("dir", dir),
					slog.Uint64("free_bytes", fs.Bavail*uint64(fs.Bsize)), slog.Uint64("free_inodes", fs.Ffree))
			}
			err := errors.New(text)
			if usage != nil && !hasFewInodes(&fs) {
				if users := usage.SpaceUsers(); users != "" {
					err = WithRemedy(errors.New(text+" ("+users+")"), cmp.Or(usage.SpaceRemedy(), remedy))
				}
			}
			if full {
				return &lostError{err, writes + "fail"}
			}
			return err
		},
	}
}

// shortage describes what the file system of dir is short of, if anything, and reports whether none of it is left.
func shortage(fs *unix.Statfs_t, dir string) (text string, full bool) {
	free := fs.Bavail * uint64(fs.Bsize)
	switch {
	case hasFewInodes(fs) && fs.Ffree == 0:
		return "no inodes are left on the disk of " + dir + ": it has too many small files", true
	case hasFewInodes(fs):
		return "few inodes are left on the disk of " + dir + ": it has too many small files", false
	case free < fullBytes && fs.Bfree*uint64(fs.Bsize) < fullBytesForRoot:
		return "the disk of " + dir + " is full", true
	case isLittle(free, fs.Blocks*uint64(fs.Bsize)):
		return "little space is left on the disk of " + dir, false
	default:
		return "", false
	}
}

// hasFewInodes is false for file systems that allocate inodes dynamically.
func hasFewInodes(fs *unix.Statfs_t) bool { return fs.Files > 0 && fs.Ffree < fs.Files/littlePart }

// LowSpace reports whether the check Space fails for dir, and returns the bytes that are used on its file system.
func LowSpace(dir string) (low bool, used int64) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return false, 0
	}
	text, _ := shortage(&fs, dir)
	return text != "", int64(fs.Blocks-fs.Bfree) * fs.Bsize
}

// PruneMarks reports whether early pruning starts on the file system of dir, and whether it continues once it has started.
// Both are true while space is low.
func PruneMarks(dir string) (starts, continues bool) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return false, false
	}
	if hasFewInodes(&fs) {
		return true, true
	}
	return pruneMarks(fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize))
}

func pruneMarks(free, size uint64) (starts, continues bool) {
	return isLittle(free, size) || free < min(size*pruneStartPercent/100, pruneStartBytes),
		free < pruneLeastBytes || free < min(size*pruneStopPercent/100, pruneStopBytes)
}

func isLittle(free, size uint64) bool {
	return free < leastBytes || free < min(size/littlePart, littleBytes)
}

func describeSpace(dir string) string {
	var fs unix.Statfs_t
	if unix.Statfs(existing(dir), &fs) != nil {
		return ""
	}
	return fmt.Sprintf("%d GB free for %s", fs.Bavail*uint64(fs.Bsize)/1e9, dir)
}

// existing returns dir or its nearest existing ancestor.
func existing(dir string) string {
	for dir != filepath.Dir(dir) {
		if _, err := os.Stat(dir); err == nil {
			break
		}
		dir = filepath.Dir(dir)
	}
	return dir
}

// layersCheck checks that the file system of the data directory supports overlayfs.
func (s System) layersCheck(dir string) Check {
	return Check{
		Name: "data-disk", For: "layers of images below " + dir,
		Lost:   "no container can start",
		Remedy: "choose a directory on ext4, btrfs, or xfs made with ftype=1, using --data-root",
		Probe: func(context.Context) error {
			at := existing(dir)
			err := overlayutils.Supported(at)
			switch {
			case err == nil:
				return nil
			case os.Geteuid() != 0:
				return ErrUnseen
			case errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ENOSPC):
				return nil // reported by other checks
			default:
				return fmt.Errorf("the file system of %s cannot store image layers: %w", at, cause(err))
			}
		},
	}
}

// cause returns the errno in err, or err if it has none. The full text is unstable because it names a temporary
// directory.
func cause(err error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno
	}
	return err
}
