package archive

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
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
	// batches is below w. Without it, each header, content and padding is a write to the network.
	batches *bufio.Writer
	scratch []byte
}

func newPacker(ctx context.Context, w io.Writer, userNS userns.Mapping) *packer {
	const batchBytes = 256 << 10
	batches := bufio.NewWriterSize(w, batchBytes)
	return &packer{
		ctx: ctx, w: tar.NewWriter(batches), seen: map[inode]string{}, userNS: userNS, batches: batches, scratch: make([]byte, batchBytes),
	}
}

// archive writes a whole archive of f under a name. With an empty name, the directory itself is left out. After an error
// it omits the end marker, at which a client would stop reading and report success.
func (t *packer) archive(f *os.File, name string) error {
	err := safepath.WalkFD(t.ctx, int(f.Fd()), func(e *safepath.Entry) error {
		if e.Path != "." {
			return t.add(e, beneath(name, e.Path))
		} else if name != "" {
			return t.add(e, name)
		}
		return nil
	})
	if err == nil {
		err = t.w.Close()
	}
	return cmp.Or(err, t.batches.Flush())
}

// add packs one entry under a name.
func (t *packer) add(e *safepath.Entry, name string) error {
	if e.Is(unix.S_IFREG) {
		in, err := e.Open()
		if err != nil {
			return fmt.Errorf("pack %s: %w", name, err)
		}
		return t.file(in, name)
	}
	info, err := os.Stat(safepath.Proc(e.FD))
	var link string
	if err == nil && e.Is(unix.S_IFLNK) {
		link, err = e.Readlink()
	}
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	return t.header(info, link, name, nil)
}

// beneath names what is in a packed directory. What was asked for as "." is packed as "./", as with Docker.
func beneath(dir, name string) string {
	if dir == "" {
		return name
	}
	return strings.TrimSuffix(dir, "/") + "/" + name
}

// file packs a regular file and closes it.
func (t *packer) file(f *os.File, name string) error {
	defer func() { _ = f.Close() }() // only read from
	info, err := f.Stat()
	if err != nil {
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
	n, err := io.CopyBuffer(t.w, io.LimitReader(f, info.Size()), t.scratch)
	if err != nil {
		return fmt.Errorf("pack %s: %w", name, err)
	}
	for n < info.Size() {
		clear(t.scratch)
		k, err := t.w.Write(t.scratch[:min(info.Size()-n, int64(len(t.scratch)))])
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
