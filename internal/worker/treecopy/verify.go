package treecopy

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// errDiffers is the error of an entry that is not what its manifest lists.
var errDiffers = errors.New("it differs from the manifest")

// A Verification compares a copy with its manifest. After an error it can be continued, also with a later manifest.
type Verification struct {
	// Names checks the names, types and sizes of all entries, and Contents reads the regular files.
	Names, Contents bool
	// Uncached reads from the disk instead of the page cache, and leaves nothing there.
	Uncached bool
	// Damaged is called with the path of each entry that is changed, missing, unreadable or not listed. Pace, which may be
	// nil, is called with 0 before each entry, and with the size of each block that was read. Their errors end the
	// verification.
	Damaged func(path string) error
	Pace    func(bytes uint64) error

	// Files counts the entries that were checked, and Bytes the size of the listed blocks that were intact.
	Files, Bytes uint64

	// path is the entry at which the verification continues, and block its first block that has not been read.
	path  string
	block uint64
}

// verifier has what one call of Verify needs.
type verifier struct {
	*Verification

	manifest *Manifest
	root     *os.Root
	buf      []byte
	// parent is the directory of the last entry, and parentPath its path.
	parent     *os.File
	parentPath string
	// stopped is the error of a callback.
	stopped error
}

// Verify continues a verification of the copy in dir. It changes no file, and opens none outside of dir.
func (m *Manifest) Verify(ctx context.Context, dir string, progress *Verification) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	v := &verifier{Verification: progress, manifest: m, root: root, buf: make([]byte, volumecall.BlockSize)}
	defer func() { _, _ = v.parent.Close(), root.Close() }() // directories
	first, _ := m.find(v.path)
	for _, e := range m.entries[first:] {
		if at := string(e.GetPath()); at != v.path {
			v.path, v.block = at, 0
		}
		if !v.Names && e.GetSize() == 0 {
			continue
		}
		if err := v.entry(ctx, e); err != nil {
			return err
		}
		v.Files++
	}
	return nil
}

// entry checks one entry, and reports it if it is damaged.
func (v *verifier) entry(ctx context.Context, e *skepv1.ManifestEntry) error {
	if err := errors.Join(ctx.Err(), v.pace(0)); err != nil {
		return err
	}
	err := v.compare(ctx, e)
	lacksResources := errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM)
	wasCanceled := ctx.Err() != nil && errors.Is(err, ctx.Err())
	if err == nil || lacksResources || wasCanceled || v.stopped != nil {
		return err
	}
	return v.Damaged(v.path)
}

func (v *verifier) pace(bytes uint64) error {
	if v.Pace != nil {
		v.stopped = v.Pace(bytes)
	}
	return v.stopped
}

func (v *verifier) compare(ctx context.Context, e *skepv1.ManifestEntry) error {
	fd, err := v.open(v.path)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // a path only
	f := &file{Entry: &safepath.Entry{FD: fd, Path: v.path}}
	if err := unix.Fstat(fd, &f.Stat); err != nil {
		return err
	}
	switch kind := e.GetType(); {
	case kind == 0:
		return v.compareHardLink(f, string(e.GetTarget()))
	case !f.Is(kind), kind == unix.S_IFREG && f.Stat.Size != e.GetSize():
		return errDiffers
	case kind == unix.S_IFLNK:
		return compareSymlink(f, string(e.GetTarget()))
	case kind == unix.S_IFDIR:
		return v.reportUnlisted(f)
	case kind == unix.S_IFREG && v.Contents:
		return v.compareBlocks(ctx, f, e)
	default:
		return nil
	}
}

// open opens an entry with O_PATH.
func (v *verifier) open(at string) (fd int, err error) {
	if dir := path.Dir(at); v.parent == nil || v.parentPath != dir {
		_ = v.parent.Close() // only a handle, and may be nil
		v.parentPath = dir
		v.parent, err = v.root.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return 0, err
		}
	}
	return unix.Openat(int(v.parent.Fd()), path.Base(at), unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

func (v *verifier) compareHardLink(f *file, firstName string) error {
	first, err := v.root.Lstat(firstName)
	if err != nil {
		return err
	}
	own, err := v.root.Lstat(f.Path)
	if err == nil && !os.SameFile(first, own) {
		return errDiffers
	}
	return err
}

func compareSymlink(f *file, want string) error {
	target, err := f.Readlink()
	if err == nil && target != want {
		return errDiffers
	}
	return err
}

// reportUnlisted reports the entries of a directory that the manifest lacks.
func (v *verifier) reportUnlisted(dir *file) error {
	names, err := dir.Names()
	if err != nil {
		return err
	}
	for _, name := range names {
		at := path.Join(dir.Path, name)
		if _, listed := v.manifest.find(at); listed {
			continue
		}
		v.stopped = v.Damaged(at)
		if v.stopped != nil {
			return v.stopped
		}
	}
	return nil
}

// compareBlocks reads the rest of a regular file. A hole equals zeros: a file system may store either as the other.
func (v *verifier) compareBlocks(ctx context.Context, f *file, e *skepv1.ManifestEntry) error {
	if v.Uncached && e.GetSize() > 0 {
		f.dropCache()
		defer f.dropCache()
	}
	listed := e.GetBlocks()
	next, _ := slices.BinarySearch(listed, v.block)
	zeros := func(number uint64) block { return block{number, hash(make([]byte, blockLength(e, number)))} }
	compare := func(found block) error {
		isListed := next < len(listed) && listed[next] == found.number
		switch {
		case isListed && found.hash == [hashSize]byte(e.GetHashes()[next*hashSize:]):
			next++
			v.Bytes += blockLength(e, found.number)
		case isListed, found != zeros(found.number):
			return errDiffers
		}
		v.block = found.number + 1
		return nil
	}
	compareHoles := func(end uint64) (err error) {
		for err == nil && next < len(listed) && listed[next] < end {
			err = cmp.Or(compare(zeros(listed[next])), ctx.Err())
		}
		return err
	}
	err := f.readBlocks(ctx, v.block, v.buf, func(found block, _ []uint32) error {
		if err := compareHoles(found.number); err != nil {
			return err
		}
		if err := compare(found); err != nil {
			return err
		}
		return v.pace(blockLength(e, found.number))
	})
	if err != nil {
		return err
	}
	return compareHoles(^uint64(0))
}

// dropCache removes the clean pages of a regular file from the page cache.
func (f *file) dropCache() {
	if in, err := f.Open(); err == nil { // otherwise reading it fails too
		_, _ = unix.Fadvise(int(in.Fd()), 0, 0, unix.FADV_DONTNEED), in.Close() // only advice
	}
}
