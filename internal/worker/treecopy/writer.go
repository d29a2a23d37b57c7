package treecopy

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// flushBlocks is how many blocks of a file are written before they are flushed. The next fsync of any other program, such
// as that of a manager's raft log, would otherwise wait for all that has piled up in the disk's write cache.
const flushBlocks = 4

// writer changes the receiver's tree and its index.
type writer struct {
	root  *os.Root
	index index
	buf   []byte
	// reserve is the space that must stay free.
	reserve uint64
	// touched are the directories whose attributes must be set at the end of the round.
	touched map[string]bool

	// parent is the directory of the last change, and parentPath its path.
	parent     *os.File
	parentPath string

	// file is the regular file that receives blocks, with its path and the number of blocks written.
	file     *os.File
	filePath string
	written  int
	// flushing flushes the file while its next blocks arrive.
	flushing errgroup.Group
}

func (w *writer) close() {
	_, _, _, _ = w.flushing.Wait(), w.file.Close(), w.parent.Close(), w.root.Close() // an incomplete round is repeated
}

// parentOf returns the directory that holds a path, and the name in it. Every ancestor is a directory in the index, so
// no symbolic link is followed.
func (w *writer) parentOf(at string) (fd int, name string, err error) {
	dir, name := path.Dir(at), path.Base(at)
	if at != path.Join(dir, name) || name == ".." || w.index[dir].kind() != unix.S_IFDIR {
		return 0, "", model.Errorf(model.Invalid, "the path is not in a directory of the copy")
	}
	if w.parent == nil || w.parentPath != dir {
		_ = w.parent.Close() // only a handle, and may be nil
		w.parent, err = w.root.Open(dir)
		if err != nil {
			return 0, "", err
		}
		w.parentPath = dir
	}
	return int(w.parent.Fd()), name, nil
}

func (w *writer) remove(at string) error {
	e := w.index[at]
	if e == nil {
		return nil // it went with its directory
	}
	if at == "." {
		return model.Errorf(model.Invalid, "the root must be a directory")
	}
	parent, name, err := w.parentOf(at)
	if err != nil {
		return err
	}
	delete(w.index, at)
	w.touched[path.Dir(at)] = true
	if e.kind() != unix.S_IFDIR {
		return unix.Unlinkat(parent, name, 0)
	}
	if err := unix.Unlinkat(parent, name, unix.AT_REMOVEDIR); !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	maps.DeleteFunc(w.index, func(other string, _ *entry) bool { return strings.HasPrefix(other, at+"/") })
	return w.root.RemoveAll(at)
}

// put creates or changes an entry. A regular file stays open for its blocks.
func (w *writer) put(at string, a *skepv1.TreeAttributes, replace bool) error {
	kind := a.GetMode() & unix.S_IFMT
	switch {
	case a.GetSize() < 0, !replace && (kind == 0 || w.index[at].kind() != kind), (kind == 0) != (len(a.GetLink()) > 0):
		return model.Errorf(model.Invalid, "invalid attributes")
	case replace:
		if err := w.replace(at, a); err != nil {
			return err
		}
	}
	w.index[at].setAttributes(a)
	switch kind {
	case 0:
		return nil
	case unix.S_IFDIR:
		w.touched[at] = true
		return nil
	case unix.S_IFREG:
		return w.openFile(at)
	default:
		return w.setAttributes(at)
	}
}

// replace makes a new, empty file of any type.
func (w *writer) replace(at string, a *skepv1.TreeAttributes) error {
	if err := w.remove(at); err != nil {
		return err
	}
	parent, name, err := w.parentOf(at)
	if err != nil {
		return err
	}
	if err := checkReserve(w.parent, w.reserve); err != nil {
		return err
	}
	switch kind, link := a.GetMode()&unix.S_IFMT, string(a.GetLink()); {
	case link != "" && w.index[link].kind() == 0:
		err = model.Errorf(model.Invalid, "the copy has no file %q to link to", link)
	case link != "":
		err = w.root.Link(link, at)
	case kind == unix.S_IFDIR:
		err = unix.Mkdirat(parent, name, 0o700)
	case kind == unix.S_IFLNK:
		err = unix.Symlinkat(string(a.GetTarget()), parent, name)
	default:
		err = unix.Mknodat(parent, name, kind|0o600, int(a.GetDevice()))
	}
	if err == nil {
		w.index[at], w.touched[path.Dir(at)] = new(entry), true
	}
	return err
}

func (w *writer) openFile(at string) error {
	parent, name, err := w.parentOf(at)
	if err != nil {
		return err
	}
	fd, err := unix.Openat(parent, name, unix.O_WRONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	w.file, w.filePath, w.written = os.NewFile(uintptr(fd), at), at, 0
	return w.file.Truncate(w.index[at].attrs.GetSize())
}

func (w *writer) writeBlock(conn *volumecall.Conn, m *skepv1.TreeMessage) error {
	if _, err := volumecall.DataSize(m); err != nil {
		return err
	}
	e, extents := w.index[w.filePath], m.GetExtents()
	if w.file == nil || e.attrs.GetSize() == 0 || m.GetBlock() > uint64(e.attrs.GetSize()-1)/volumecall.BlockSize {
		return model.Errorf(model.Invalid, "block %d is not in a file", m.GetBlock())
	}
	if err := checkReserve(w.file, w.reserve); err != nil {
		return err
	}
	base := int64(m.GetBlock()) * volumecall.BlockSize
	data := w.buf[:min(volumecall.BlockSize, e.attrs.GetSize()-base)]
	if len(extents) != 2 || extents[0] != 0 || int(extents[1]) != len(data) {
		clear(data)
		if _, had := e.find(m.GetBlock()); had {
			if err := w.punch(base, data); err != nil {
				return err
			}
		}
	}
	for i, part := range parts(w.buf, extents) {
		if err := conn.ReceiveData(part); err != nil {
			return err
		}
		if _, err := w.file.WriteAt(part, base+int64(extents[2*i])); err != nil {
			return err
		}
	}
	if len(extents) == 0 {
		e.setHole(m.GetBlock())
		return nil
	}
	e.setBlock(block{m.GetBlock(), hash(data)})
	w.written++
	if w.written%flushBlocks != 0 {
		return nil
	}
	if err := w.flushing.Wait(); err != nil {
		return err
	}
	fd := int(w.file.Fd())
	w.flushing.Go(func() error { return unix.Fdatasync(fd) })
	return nil
}

// punch makes a hole, or writes the zeros if the file system has no holes.
func (w *writer) punch(offset int64, zeros []byte) error {
	err := unix.Fallocate(int(w.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, int64(len(zeros)))
	if errors.Is(err, unix.EOPNOTSUPP) {
		_, err = w.file.WriteAt(zeros, offset)
	}
	return err
}

// finishFile sets the attributes of the open file, which writes would have changed.
func (w *writer) finishFile() error {
	if w.file == nil {
		return nil
	}
	err := errors.Join(w.flushing.Wait(), setAttributes(int(w.file.Fd()), w.index[w.filePath].attrs), w.file.Close())
	w.file = nil
	if err != nil {
		return fmt.Errorf("write %q: %w", w.filePath, err)
	}
	return nil
}

func (w *writer) finishDirectories() error {
	defer clear(w.touched)
	for at := range w.touched {
		if e := w.index[at]; e.kind() == unix.S_IFDIR {
			e.stamp = stamp{}
			if err := w.setAttributes(at); err != nil {
				return fmt.Errorf("write %q: %w", at, err)
			}
		}
	}
	return nil
}

func (w *writer) setAttributes(at string) error {
	parent, name, err := w.parentOf(at)
	if err != nil {
		return err
	}
	fd, err := unix.Openat(parent, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(setAttributes(fd, w.index[at].attrs), unix.Close(fd))
}

// setAttributes sets the owner first, because that clears capabilities and the set-ID bits.
func setAttributes(fd int, a *skepv1.TreeAttributes) error {
	if err := unix.Fchownat(fd, "", int(a.GetUid()), int(a.GetGid()), unix.AT_EMPTY_PATH); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	// Calls on a descriptor are much faster than those on its path, but fail if it was opened with O_PATH.
	var present []string
	size, err := unix.Flistxattr(fd, nil)
	if err != nil || size > 0 {
		present, err = xattrNames(fd)
	}
	for i := 0; err == nil && i < len(present); i++ { // such as ACLs that a new file inherits
		err = unix.Removexattr(safepath.Proc(fd), present[i])
	}
	if err != nil {
		return fmt.Errorf("remove extended attributes: %w", err)
	}
	for _, x := range a.GetXattrs() {
		if err := unix.Setxattr(safepath.Proc(fd), string(x.GetName()), x.GetValue(), 0); err != nil {
			return fmt.Errorf("set the extended attribute %q: %w", x.GetName(), err)
		}
	}
	if a.GetMode()&unix.S_IFMT != unix.S_IFLNK && unix.Fchmod(fd, a.GetMode()&0o7777) != nil {
		if err := unix.Chmod(safepath.Proc(fd), a.GetMode()&0o7777); err != nil {
			return fmt.Errorf("set the mode: %w", err)
		}
	}
	mtime := unix.Timespec{Sec: a.GetMtimeSeconds(), Nsec: a.GetMtimeNanos()}
	return unix.UtimesNano(safepath.Proc(fd), []unix.Timespec{{Nsec: unix.UTIME_OMIT}, mtime})
}
