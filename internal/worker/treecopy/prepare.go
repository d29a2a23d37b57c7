package treecopy

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
)

// This file copies the files of an image in advance, so that Capture only has to copy those that are being written to.

const (
	// maxSample is how much of the files that are being written to is copied, to measure the speed.
	maxSample = 256 << 20
	// minSample is the least that counts as copied. The time for less is mostly not spent on the bytes.
	minSample = 16 << 20
)

// preparedFile is a copy of a file that had a stamp before it was read.
type preparedFile struct {
	path  string
	stamp stamp
}

// Prepare copies files while the trees are in use, and returns an estimate of the time that Capture still takes.
func (m *Image) Prepare(ctx context.Context) (_ time.Duration, err error) {
	var roots []string
	var trees []Tree
	for _, t := range m.trees {
		roots, trees = append(roots, t.Root), append(trees, t.Tree)
	}
	m.settled, err = NewCheckpoint(roots...)
	if err != nil {
		return 0, err
	}
	p := preparation{Image: m}
	for _, tree := range trees {
		changed, err := m.since.changes(ctx, tree, m.room.Entries)
		if err != nil {
			return 0, err
		}
		err = safepath.WalkPaths(ctx, tree.Root, maps.Keys(changed), func(e *safepath.Entry) error { return p.copy(ctx, &file{Entry: e}) })
		if err != nil {
			return 0, err
		}
	}
	if err := Sync(m.in); err != nil { // or the writes of Capture would wait for these
		return 0, err
	}
	began := time.Now()
	busy, err := m.settled.Measure(ctx, m.room.Entries, trees)
	return time.Since(began) + time.Duration(float64(p.took)*float64(busy.Bytes)/float64(max(p.kept+p.sampled, minSample))), err
}

// preparation is one call of Prepare.
type preparation struct {
	*Image

	// kept and sampled are the bytes that it has copied, and took is the time for both.
	kept, sampled int64
	took          time.Duration
}

// copy copies a regular file. It only keeps the copy if a later write to the file would show in its stamp.
func (p *preparation) copy(ctx context.Context, f *file) error {
	_, isCopied := p.prepared[f.stamp().inode]
	size, isSettled := f.Stat.Size, p.settled.settled(f)
	if !isSettled {
		size = min(size, maxSample-p.sampled)
	}
	switch {
	case !f.Is(unix.S_IFREG) || isCopied || size == 0:
		return nil
	case p.kept+size > p.room.Bytes:
		return errChanged
	}
	to, began := filepath.Join(p.in, "prepared-"+strconv.Itoa(len(p.prepared))), time.Now()
	copied, err := copyContent(ctx, f, to, size)
	if err != nil {
		return err
	}
	p.took += time.Since(began)
	if !isSettled {
		p.sampled += copied
		return os.Remove(to)
	}
	p.kept += copied
	p.prepared[f.stamp().inode] = preparedFile{to, f.stamp()}
	return nil
}

// takePrepared moves the prepared copy of a file to a path, and reports whether there was one that is still right.
func (m *Image) takePrepared(f *file, to string) (bool, error) {
	prepared, found := m.prepared[f.stamp().inode]
	delete(m.prepared, f.stamp().inode)
	switch {
	case !found:
		return false, nil
	case prepared.stamp != f.stamp() || !m.settled.settled(f):
		return false, os.Remove(prepared.path) // which makes room for the new one
	default:
		return true, os.Rename(prepared.path, to)
	}
}
