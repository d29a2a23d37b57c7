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

// scan finds the entries of a tree that have changed. It needs one system call for each file.
type scan struct {
	unchanged func(path string, stat *unix.Stat_t) bool
	except    []string
	limit     int
	slots     chan struct{} // has an element for each extra goroutine

	mu      sync.Mutex
	changed map[string]bool
}

// changes is findChanges for the entries that may have changed since the checkpoint.
func (c Checkpoint) changes(ctx context.Context, tree Tree, limit int) (map[string]bool, error) {
	return findChanges(ctx, tree, limit, func(_ string, stat *unix.Stat_t) bool { return c.predates(stat) })
}

// Measure returns the size of an image of the trees as they are now. It fails if more than limit entries of a tree have
// changed since the checkpoint.
func (c Checkpoint) Measure(ctx context.Context, limit int, trees []Tree) (size Size, _ error) {
	for _, tree := range trees {
		var mu sync.Mutex
		entries := map[string]int{} // by directory
		changed, err := findChanges(ctx, tree, limit, func(at string, stat *unix.Stat_t) bool {
			isUnchanged := c.predates(stat)
			mu.Lock()
			defer mu.Unlock()
			entries[path.Dir(at)]++
			if !isUnchanged && stat.Mode&unix.S_IFMT == unix.S_IFREG {
				size.Bytes += stat.Size
			}
			return isUnchanged
		})
		if err != nil {
			return size, err
		}
		for dir := range changed {
			size.Entries += entries[dir]
		}
	}
	return size, nil
}

// findChanges returns the paths of the entries of a tree that unchanged rejects or that vanish, and of their ancestors.
// The root is ".". It fails with errChanged if there are more than limit. unchanged is called concurrently, once for each
// entry.
func findChanges(ctx context.Context, tree Tree, limit int, unchanged func(string, *unix.Stat_t) bool) (map[string]bool, error) {
	s := &scan{unchanged: unchanged, except: tree.Except, limit: limit, slots: make(chan struct{}, scanners-1), changed: map[string]bool{}}
	return s.changed, s.entry(ctx, unix.AT_FDCWD, tree.Root, ".", 0)
}

// entry examines the entry of a directory that has the path at, and what is below it.
func (s *scan) entry(ctx context.Context, parent int, name, at string, depth int) error {
	if slices.Contains(s.except, at) {
		return nil
	}
	var stat unix.Stat_t
	if err := unix.Fstatat(parent, name, &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return fmt.Errorf("examine %q: %w", name, err)
	}
	if !s.unchanged(at, &stat) {
		if err := s.add(at); err != nil {
			return err
		}
	}
	switch {
	case stat.Mode&unix.S_IFMT != unix.S_IFDIR:
		return nil
	case depth > safepath.MaxDepth:
		return fmt.Errorf("directories are nested more than %d deep", safepath.MaxDepth)
	}
	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err := unix.Openat(parent, name, flags|unix.O_NOATIME, 0)
	if errors.Is(err, unix.EPERM) { // O_NOATIME is for the owner
		fd, err = unix.Openat(parent, name, flags, 0)
	}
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
				at := path.Join(dir, batch[i])
				err = s.entry(ctx, fd, batch[i], at, depth)
				if errors.Is(err, unix.ENOENT) {
					err = s.add(at)
				}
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

// add records a change. It fails with errChanged if their number exceeds the limit.
func (s *scan) add(at string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; !s.changed[at]; at = path.Dir(at) {
		s.changed[at] = true
	}
	if len(s.changed) > s.limit {
		return errChanged
	}
	return nil
}
