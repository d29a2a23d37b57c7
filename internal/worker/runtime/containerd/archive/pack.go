package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/userns"
)

// capabilityXattr is the one extended attribute that programs cannot do without.
const (
	capabilityXattr = "security.capability"
	paxXattr        = "SCHILY.xattr."
)

// inode identifies a file that has several names.
type inode struct{ dev, ino uint64 }

// packer writes files as a tar archive.
type packer struct {
	ctx    context.Context //nolint:containedctx // lives for one archive
	w      *tar.Writer
	seen   map[inode]string
	userNS userns.Mapping
}

func newPacker(ctx context.Context, w io.Writer, userNS userns.Mapping) *packer {
	return &packer{ctx: ctx, w: tar.NewWriter(w), seen: map[inode]string{}, userNS: userNS}
}

// archive writes a whole archive of f. After an error it omits the end marker, at which a client would stop reading
// and report success.
func (t *packer) archive(f *os.File, name string) error {
	if err := t.add(f, name); err != nil {
		return err
	}
	return t.w.Close()
}

// add packs f under a name, a directory with everything below it. With an empty name the directory
// itself is left out. f may have been opened as a handle only.
func (t *packer) add(f *os.File, name string) error {
	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	switch {
	case info.IsDir():
		root, err := os.OpenRoot(proc(f))
		if err != nil {
			return fmt.Errorf("pack %s: %w", name, err)
		}
		defer func() { _ = root.Close() }() // only read from
		if name != "" {
			if err := t.header(info, "", name, nil); err != nil {
				return err
			}
		}
		return t.tree(root, ".", name)
	case info.Mode()&fs.ModeSymlink != 0:
		link, err := readLink(f)
		if err != nil {
			return fmt.Errorf("pack %s: %w", name, err)
		}
		return t.header(info, link, name, nil)
	case !info.Mode().IsRegular():
		return t.header(info, "", name, nil)
	}
	in, err := os.Open(proc(f))
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	return t.file(in, name)
}

// tree packs what is in a directory.
func (t *packer) tree(root *os.Root, dir, name string) error {
	if err := t.ctx.Err(); err != nil {
		return err
	}
	d, err := root.Open(dir)
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	entries, err := d.ReadDir(-1)
	_ = d.Close() // only read from
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	for _, x := range entries {
		err := t.entry(root, path.Join(dir, x.Name()), beneath(name, x.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // vanished meanwhile
			return err
		}
	}
	return nil
}

// beneath names what is in a packed directory. What was asked for as "." is packed as "./", as with Docker.
func beneath(dir, name string) string {
	if dir == "" {
		return name
	}
	return strings.TrimSuffix(dir, "/") + "/" + name
}

func (t *packer) entry(root *os.Root, rel, name string) error {
	info, err := root.Lstat(rel)
	if err != nil {
		return err
	}
	switch {
	case info.IsDir():
		if err := t.header(info, "", name, nil); err != nil {
			return err
		}
		return t.tree(root, rel, name)
	case info.Mode()&fs.ModeSymlink != 0:
		link, err := root.Readlink(rel)
		if err != nil {
			return err
		}
		return t.header(info, link, name, nil)
	case !info.Mode().IsRegular():
		return t.header(info, "", name, nil)
	}
	f, err := root.OpenFile(rel, os.O_RDONLY|unix.O_NONBLOCK, 0) // it may be a pipe by now
	if err != nil {
		return err
	}
	return t.file(f, name)
}

// file packs a regular file and closes it.
func (t *packer) file(f *os.File, name string) error {
	defer func() { _ = f.Close() }() // only read from
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && st.Nlink > 1 {
		id := inode{dev: st.Dev, ino: st.Ino}
		if first, ok := t.seen[id]; ok {
			h, err := tar.FileInfoHeader(info, "")
			if err != nil {
				return fmt.Errorf("pack %s: %w", name, err)
			}
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, first, 0
			return t.write(h, name)
		}
		t.seen[id] = name
	}
	records := map[string]string{}
	buf := make([]byte, 128)
	if n, err := unix.Fgetxattr(int(f.Fd()), capabilityXattr, buf); err == nil {
		records[paxXattr+capabilityXattr] = string(containerCapability(buf[:n], t.userNS))
	}
	if err := t.header(info, "", name, records); err != nil {
		return err
	}
	// The header fixes the size: truncate a file that has grown since, and pad one that has shrunk.
	n, err := io.CopyN(t.w, f, info.Size())
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	zeros := make([]byte, 32<<10)
	for n < info.Size() {
		k, err := t.w.Write(zeros[:min(info.Size()-n, int64(len(zeros)))])
		if err != nil {
			return fmt.Errorf("pack %s: %w", name, err)
		}
		n += int64(k)
	}
	return nil
}

func (t *packer) header(info fs.FileInfo, link, name string, records map[string]string) error {
	if info.Mode()&fs.ModeSocket != 0 {
		return nil // it means nothing elsewhere
	}
	h, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	if len(records) > 0 {
		h.PAXRecords = records
	}
	return t.write(h, name)
}

func (t *packer) write(h *tar.Header, name string) error {
	h.Name = name
	if h.Typeflag == tar.TypeDir && !strings.HasSuffix(name, "/") {
		h.Name += "/"
	}
	// The host's names for the numbers of users and groups are not the container's.
	h.Uname, h.Gname = "", ""
	h.Uid, h.Gid = t.userNS.ToContainer(h.Uid, h.Gid)
	h.AccessTime, h.ChangeTime = time.Time{}, time.Time{}
	if err := t.w.WriteHeader(h); err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	return nil
}
