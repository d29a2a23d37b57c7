package checks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
	"golang.org/x/sys/unix"
)

// Disk space is low when it is below both a fraction of the file system and littleBytes, or below leastBytes:
// the raft log alone allocates space in 64 MB segments.
const (
	littlePart  = 20 // a twentieth
	littleBytes = 10 << 30
	leastBytes  = 512 << 20
)

// Space returns the check for free space in a node's data directory. The exact figures are written to log.
func Space(dir string, log *slog.Logger) Check {
	warned := false
	return Check{
		Name: "space", Lost: "writes of images, logs and the swarm's state will soon fail",
		Remedy: "free space, for example with `skep disk prune`", Fresh: 30 * time.Second,
		Seen: func() string { return describeSpace(dir) },
		Probe: func(context.Context) error {
			var fs unix.Statfs_t
			if err := unix.Statfs(existing(dir), &fs); err != nil {
				return fmt.Errorf("check free space in %s: %w", dir, err)
			}
			few := fs.Files > 0 && fs.Ffree < fs.Files/littlePart // some file systems allocate inodes dynamically
			if !few && !isLittle(fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize)) {
				warned = false
				return nil
			}
			err := errors.New("little space is left on the disk of " + dir)
			if few {
				err = errors.New("few inodes are left on the disk of " + dir + ": it has too many small files")
			}
			if !warned {
				warned = true
				log.Warn("little disk space is left for this node's data", slog.String("dir", dir),
					slog.Uint64("free_bytes", fs.Bavail*uint64(fs.Bsize)), slog.Uint64("free_inodes", fs.Ffree))
			}
			return err
		},
	}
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
