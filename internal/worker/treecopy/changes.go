package treecopy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
)

const (
	// scanners is how many goroutines examine a tree. More than one per CPU help if inodes must be read from disk.
	scanners = 16
	// scanBatch is how many entries of a directory one of them examines at a time.
	scanBatch = 1024
)

var errChanged = errors.New("too many files have changed")

// scan finds the entries of a tree that have changed since a checkpoint. It needs one system call for each file.
type scan struct {
	since Checkpoint
	limit int
	slots chan struct{} // has an element for each extra goroutine

	mu      sync.Mutex
	changed map[string]bool
}

// changes returns the paths of the entries of a tree that may have changed since the checkpoint, and of their
// ancestors. The root, which may be a file, is ".". It fails with errChanged if there are more than limit.
func (c Checkpoint) changes(ctx context.Context, root string, limit int) (map[string]bool, error) {
	s := &scan{since: c, limit: limit, slots: make(chan struct{}, scanners-1), changed: map[string]bool{}}
	return s.changed, s.entry(ctx, unix.AT_FDCWD, root, "", 0)
}

// entry examines an entry of the directory with the path dir, and what is below it. dir is "" for the root.
func (s *scan) entry(ctx context.Context, parent int, name, dir string, depth int) error {
	var stat unix.Stat_t
	if err := unix.Fstatat(parent, name, &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return fmt.Errorf("examine %q: %w", name, err)
	}
	isDir, changed := stat.Mode&unix.S_IFMT == unix.S_IFDIR, !s.since.predates(&stat)
	if !isDir && !changed {
		return nil
	}
	at := "."
	if dir != "" {
		at = path.Join(dir, name)
	}
	switch {
	case changed && !s.add(at):
		return errChanged
	case !isDir:
		return nil
	case depth > safepath.MaxDepth:
		return fmt.Errorf("directories are nested more than %d deep", safepath.MaxDepth)
	}
	fd, err := unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %q: %w", at, err)
	}
	f := os.NewFile(uintptr(fd), at)
	defer func() { _ = f.Close() }() // only read from
	names, err := f.Readdirnames(-1)
	if err != nil {
		return err
	}
	return s.entries(ctx, fd, names, at, depth+1)
}

// entries examines the entries of a directory, in parallel while there are idle scanners.
func (s *scan) entries(ctx context.Context, fd int, names []string, dir string, depth int) error {
	group, ctx := errgroup.WithContext(ctx)
	for batch := range slices.Chunk(names, min(scanBatch, len(names)/scanners+1)) {
		examine := func() error {
			err := ctx.Err()
			for i := 0; err == nil && i < len(batch); i++ {
				err = s.entry(ctx, fd, batch[i], dir, depth)
			}
			return err
		}
		select {
		case s.slots <- struct{}{}:
			group.Go(func() error {
				defer func() { <-s.slots }()
				return examine()
			})
		default:
			if err := examine(); err != nil {
				group.Go(func() error { return err }) // which cancels the others
				return group.Wait()
			}
		}
	}
	return group.Wait()
}

// add records a change, and reports whether their number is within the limit.
func (s *scan) add(at string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; !s.changed[at]; at = path.Dir(at) {
		s.changed[at] = true
	}
	return len(s.changed) <= s.limit
}
