//go:build linux

package layertar

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// plainFiles creates files below a directory. It follows no symbolic link.
type plainFiles struct {
	root int
	// dir is the directory dirName of the last file, or -1.
	dir     int
	dirName string
}

func openPlainFiles(root string) (*plainFiles, error) {
	fd, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: root, Err: err}
	}
	return &plainFiles{root: fd, dir: -1}, nil
}

func (p *plainFiles) close() {
	p.forgetDir()
	_ = unix.Close(p.root) // only a handle
}

func (p *plainFiles) forgetDir() {
	if p.dir >= 0 {
		_ = unix.Close(p.dir) // only a handle
		p.dir = -1
	}
}

// isPlain reports whether an entry is a regular file that has only content, an owner, a mode and ordinary times.
func isPlain(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.Contains(key, ".") { // the keys of vendors, for extended attributes and sparse files
			return false
		}
	}
	const lastYear = 2200 // containerd replaces times that nanoseconds cannot express
	hasOrdinaryTimes := h.ModTime.Unix() >= 0 && max(h.ModTime.Year(), h.AccessTime.Year()) <= lastYear
	return h.Typeflag == tar.TypeReg && hasOrdinaryTimes && !strings.Contains(h.Name, whiteoutPrefix)
}

// create creates the empty file of an entry. It does nothing unless the entry is plain and new, and its directory exists.
func (p *plainFiles) create(h *tar.Header) (fd int, ok bool) {
	if !isPlain(h) {
		return -1, false
	}
	dirName, name := path.Split(path.Clean(h.Name))
	if p.dir < 0 || dirName != p.dirName {
		p.forgetDir()
		dir, err := unix.Openat2(p.root, "./"+dirName, &unix.OpenHow{
			Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
		})
		if err != nil {
			return -1, false
		}
		p.dir, p.dirName = dir, dirName
	}
	fd, err := unix.Openat(p.dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	return fd, err == nil
}

// descriptor writes to a file without the set-up that an [os.File] needs.
type descriptor int

func (d descriptor) Write(p []byte) (written int, _ error) {
	for written < len(p) {
		n, err := unix.Write(int(d), p[written:])
		if err != nil && !errors.Is(err, unix.EINTR) {
			return written, err
		}
		written += max(n, 0)
	}
	return written, nil
}

// fill gives a new file the content and the attributes of an entry, and closes it.
func fill(fd int, h *tar.Header, content io.Reader, buffer []byte) error {
	_, err := io.CopyBuffer(descriptor(fd), content, buffer)
	if err == nil {
		err = setAttributes(fd, h)
	}
	if err := errors.Join(err, unix.Close(fd)); err != nil {
		return fmt.Errorf("unpack %s: %w", h.Name, err)
	}
	return nil
}

func setAttributes(fd int, h *tar.Header) error {
	if err := unix.Fchown(fd, h.Uid, h.Gid); err != nil {
		return err
	}
	if err := unix.Fchmod(fd, uint32(h.Mode&0o7777)); err != nil { // after the owner, whose change clears the setuid bit
		return err
	}
	accessed := h.ModTime
	if h.AccessTime.After(accessed) {
		accessed = h.AccessTime
	}
	return unix.UtimesNanoAt(fd, "", []unix.Timespec{timespec(accessed), timespec(h.ModTime)}, unix.AT_EMPTY_PATH)
}

func timespec(t time.Time) unix.Timespec { return unix.NsecToTimespec(t.UnixNano()) }
