package archive

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// unpacker makes files from a tar archive in a directory of a container.
//
// A name in the archive cannot climb out of that directory with "..". A symbolic link on the way,
// which the container or the archive may have made, leads where the container sees it lead: that may
// be elsewhere in its root, never outside.
type unpacker struct {
	to     containerPath // the directory
	opts   Options
	userNS userns.Mapping

	dirs []*tar.Header // whose times are set last
	// dir is the directory that the last member was made in, and in its name in the archive: the next
	// member is usually there too. in is empty when dir has to be looked up again.
	dir *os.Root
	in  string
	// small holds the content of a small file.
	small [holeBytes]byte
}

func (u *unpacker) unpack(ctx context.Context, archive io.Reader) error {
	defer u.forget()
	in, err := Decompress(archive)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // only read from
	r := tar.NewReader(bufio.NewReaderSize(in, 256<<10))
	for ctx.Err() == nil {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return model.Wrap(model.Invalid, err, "read archive")
		}
		name := inside(h.Name)
		if name == "" || h.Typeflag == tar.TypeXGlobalHeader {
			continue
		}
		if err := u.member(h, name, content{r}); err != nil {
			return memberError(err, h.Name)
		}
	}
	for _, h := range slices.Backward(u.dirs) {
		if err := u.times(h, inside(h.Name)); err != nil {
			return memberError(err, h.Name)
		}
	}
	return ctx.Err()
}

// inside returns a name of the archive relative to where it is unpacked.
func inside(name string) string { return path.Clean("/" + name)[1:] }

// content reads the data of an archive member and reports read errors as invalid input.
type content struct{ io.Reader }

func (c content) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = model.Wrap(model.Invalid, err, "read archive")
	}
	return n, err
}

// memberError adds the archive member's name to an error. Errors that can only come from names and types that
// conflict with each other or with the container are reported as invalid input.
func memberError(err error, name string) error {
	for _, e := range []error{
		unix.ENOENT, unix.ENOTDIR, unix.EISDIR, unix.EEXIST, unix.ELOOP, unix.EXDEV, unix.ENAMETOOLONG, unix.EINVAL, unix.EMLINK, unix.ENOTEMPTY,
	} {
		if errors.Is(err, e) && model.KindOf(err) == model.Internal {
			return model.Wrap(model.Invalid, err, "unpack "+name)
		}
	}
	return fmt.Errorf("unpack %s: %w", name, err)
}

// open opens a directory below the one that is unpacked to, as the container sees it.
func (u *unpacker) open(dir string) (*os.Root, error) {
	p := u.to
	p.rel, p.follow = path.Join(p.rel, dir), true
	f, err := p.open(unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // only a handle
	return os.OpenRoot(proc(f))
}

// parent returns the directory that a name is in, made if need be. It is closed by the next call for
// another one, or by forget.
func (u *unpacker) parent(name string) (*os.Root, error) {
	in := path.Dir(name)
	if u.dir != nil && u.in == in {
		return u.dir, nil
	}
	dir, err := u.open(in)
	if errors.Is(err, fs.ErrNotExist) && in != "." {
		above, err := u.parent(in)
		if err != nil {
			return nil, err
		}
		if err := above.Mkdir(path.Base(in), 0o755); errors.Is(err, fs.ErrExist) {
			return nil, model.Errorf(model.Invalid, "%s is a dangling symbolic link", in)
		} else if err != nil {
			return nil, err
		}
		return u.parent(name)
	}
	if err != nil {
		return nil, err
	}
	u.forget()
	u.dir, u.in = dir, in
	return dir, nil
}

func (u *unpacker) forget() {
	if u.dir != nil {
		_ = u.dir.Close() // only a handle
		u.dir = nil
	}
}

// member makes what one entry of the archive describes.
func (u *unpacker) member(h *tar.Header, name string, r io.Reader) error {
	dir, err := u.parent(name)
	if err != nil {
		return err
	}
	base := path.Base(name)
	isDir := h.Typeflag == tar.TypeDir
	there, err := dir.Lstat(base)
	switch {
	case errors.Is(err, fs.ErrNotExist) && h.Typeflag == tar.TypeReg:
		return u.replace(h, dir, base, r)
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case u.opts.KeepKind && there.IsDir() && !isDir:
		return model.Errorf(model.Invalid, "cannot overwrite directory %q with non-directory %q", name, h.Name)
	case u.opts.KeepKind && !there.IsDir() && isDir:
		return model.Errorf(model.Invalid, "cannot overwrite non-directory %q with directory %q", name, h.Name)
	case there.IsDir() && isDir:
	case there.Mode().IsRegular() && h.Typeflag == tar.TypeReg:
		return u.replace(h, dir, base, r)
	default:
		if err := dir.RemoveAll(base); err != nil {
			return err
		}
		there, u.in = nil, "" // a path may lead elsewhere without it
	}
	if err := u.make(h, dir, base, r, there != nil); err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		u.dirs = append(u.dirs, h)
	case tar.TypeReg, tar.TypeSymlink, tar.TypeLink:
	default:
		return dir.Chtimes(base, h.ModTime, h.ModTime)
	}
	return nil
}

// replace gives a regular file its name once its content is complete, so that an interrupted copy leaves no partial
// file.
func (u *unpacker) replace(h *tar.Header, dir *os.Root, name string, r io.Reader) error {
	temporary := ".skep-" + rand.Text()
	if err := u.make(h, dir, temporary, r, false); err != nil {
		return err
	}
	err := dir.Rename(temporary, name)
	if err != nil {
		_ = dir.Remove(temporary) // the first error takes precedence
	}
	return err
}

// times sets the times of a directory, unless the archive itself has replaced it since.
func (u *unpacker) times(h *tar.Header, name string) error {
	dir, err := u.parent(name)
	if err != nil {
		return err
	}
	if info, err := dir.Lstat(path.Base(name)); err != nil || !info.IsDir() {
		return nil //nolint:nilerr // replaced
	}
	return dir.Chtimes(path.Base(name), h.ModTime, h.ModTime)
}

// make makes one file, called name in dir, with its owner and mode. exists is set for a directory
// that is there already.
func (u *unpacker) make(h *tar.Header, dir *os.Root, name string, r io.Reader, exists bool) error {
	uid, gid, mode := h.Uid, h.Gid, h.FileInfo().Mode()
	if o := u.opts.Owner; o != nil {
		uid, gid = o.UID, o.GID
	}
	uid, gid, err := u.userNS.ToHost(uid, gid)
	if err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeReg:
		return u.regular(h, dir, name, r, uid, gid)
	case tar.TypeLink:
		return u.link(h, dir, name)
	case tar.TypeSymlink:
		return symlink(h, dir, name, uid, gid)
	case tar.TypeDir:
		if !exists {
			if err := dir.Mkdir(name, 0o700); err != nil {
				return err
			}
		}
	case tar.TypeChar, tar.TypeBlock, tar.TypeFifo:
		if err := node(h, dir, name); err != nil {
			return err
		}
	default:
		return model.Errorf(model.Invalid, "unknown type %q in archive", h.Typeflag)
	}
	if err := dir.Lchown(name, uid, gid); err != nil {
		return err
	}
	return dir.Chmod(name, mode)
}

// regular creates a regular file, and removes it if it cannot be completed.
func (u *unpacker) regular(h *tar.Header, dir *os.Root, name string, r io.Reader, uid, gid int) (err error) {
	f, err := dir.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY|unix.O_NONBLOCK, 0o600) // which spares Go four calls of fcntl
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, f.Close())
		if err == nil {
			err = dir.Chtimes(name, h.ModTime, h.ModTime)
		}
		if err != nil {
			_ = dir.Remove(name) // the first error takes precedence
		}
	}()
	if h.Size < holeBytes {
		_, err = io.CopyBuffer(struct{ io.Writer }{f}, r, u.small[:]) // os.File would allocate a buffer
	} else {
		err = writeSparse(f, r)
	}
	if err != nil {
		return err
	}
	if err := f.Chown(uid, gid); err != nil {
		return err
	}
	if err := f.Chmod(h.FileInfo().Mode()); err != nil {
		return err
	}
	if v := h.PAXRecords[paxXattr+capabilityXattr]; v != "" { // a change of owner would have dropped it
		return unix.Fsetxattr(int(f.Fd()), capabilityXattr, hostCapability([]byte(v), u.userNS), 0)
	}
	return nil
}

// symlink creates a symbolic link with its owner and time.
func symlink(h *tar.Header, dir *os.Root, name string, uid, gid int) error {
	if err := dir.Symlink(h.Linkname, name); err != nil {
		return err
	}
	if err := dir.Lchown(name, uid, gid); err != nil {
		return err
	}
	modified := unix.Timespec{Sec: h.ModTime.Unix(), Nsec: int64(h.ModTime.Nanosecond())}
	return inDir(dir, func(fd int) error {
		return unix.UtimesNanoAt(fd, name, []unix.Timespec{modified, modified}, unix.AT_SYMLINK_NOFOLLOW)
	})
}

// link creates a hard link to an existing file.
func (u *unpacker) link(h *tar.Header, dir *os.Root, name string) error {
	to := inside(h.Linkname)
	from, err := u.open(path.Dir(to))
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }() // only a handle
	if info, err := from.Lstat(path.Base(to)); err != nil {
		return err
	} else if info.IsDir() {
		return model.Errorf(model.Invalid, "hard link to directory %q", h.Linkname)
	}
	return inDir(from, func(from int) error {
		return inDir(dir, func(into int) error { return unix.Linkat(from, path.Base(to), into, name, 0) })
	})
}

// inDir calls f with a descriptor of a directory, for what [os.Root] cannot do.
func inDir(dir *os.Root, f func(fd int) error) error {
	d, err := dir.Open(".")
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }() // only a handle
	return f(int(d.Fd()))
}

// node makes a device or pipe.
func node(h *tar.Header, dir *os.Root, name string) error {
	kind := map[byte]uint32{tar.TypeChar: unix.S_IFCHR, tar.TypeBlock: unix.S_IFBLK, tar.TypeFifo: unix.S_IFIFO}[h.Typeflag]
	return inDir(dir, func(fd int) error {
		return unix.Mknodat(fd, name, kind|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))))
	})
}
