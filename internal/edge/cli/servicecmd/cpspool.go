package servicecmd

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	archive "github.com/moby/go-archive"
)

// copyBufferBytes is the size of the buffers of a copy.
const copyBufferBytes = 256 << 10

// unpackComplete unpacks a downloaded archive to a local path. Each file is first received into memory or a temporary
// file, so that an interrupted download leaves no partial file and replaces none.
func unpackComplete(content io.Reader, source archive.CopyInfo, to string) error {
	dir, check := to, func(*tar.Header) error { return nil }
	if !isDirectory(to) {
		// The library follows such a link, which an earlier copy from the same task may have created.
		if info, err := os.Lstat(filepath.Clean(to)); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return fmt.Errorf("%s is a symbolic link: remove it, or name the file that it points to", to)
		}
		dir, check = filepath.Dir(filepath.Clean(to)), refuseDirectoryLink(to)
	}
	spool, err := os.CreateTemp(dir, ".skep-")
	if err != nil {
		return err
	}
	_ = os.Remove(spool.Name()) // at once, where the system allows it
	complete, pipe := io.Pipe()
	go func() { // ends when either side is closed
		batches := bufio.NewWriterSize(pipe, copyBufferBytes)
		err := passComplete(tar.NewWriter(batches), tar.NewReader(content), spool, check)
		err = cmp.Or(err, batches.Flush())
		_ = spool.Close() // its content is no longer needed
		_ = os.Remove(spool.Name())
		pipe.CloseWithError(err)
	}()
	defer complete.Close() //nolint:errcheck // only read
	if err := archive.CopyTo(complete, source, to); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, complete)
	return err
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// refuseDirectoryLink returns a check that keeps a destination from becoming a link to a local directory. The same command
// would then copy into that directory.
func refuseDirectoryLink(to string) func(*tar.Header) error {
	return func(h *tar.Header) error {
		target := filepath.FromSlash(h.Linkname)
		if !filepath.IsAbs(target) {
			parent, _ := filepath.Split(to)
			target = parent + target // not cleaned, since the system resolves links before ".."
		}
		if h.Typeflag == tar.TypeSymlink && isDirectory(target) {
			return fmt.Errorf("the source is a symbolic link to %s, which is a directory on this computer: copy what it points to", h.Linkname)
		}
		return nil
	}
}

// dropPrivileges removes what would give a copied file privileges on this computer. It reports false for a device.
func dropPrivileges(h *tar.Header) (keep bool) {
	const setuid, setgid, capabilities = 0o4000, 0o2000, "security.capability"
	if h.Typeflag != tar.TypeDir {
		h.Mode &^= setuid | setgid
	}
	delete(h.PAXRecords, "SCHILY.xattr."+capabilities)
	delete(h.Xattrs, capabilities) //nolint:staticcheck // the reader still fills it, and the writer uses it
	return h.Typeflag != tar.TypeBlock && h.Typeflag != tar.TypeChar
}

// passComplete copies the entries of an archive without their privileges, each once all of its content is there. It
// applies checkFirst to the first one, which is the source itself.
func passComplete(to *tar.Writer, from *tar.Reader, spool *os.File, checkFirst func(*tar.Header) error) error {
	buffer := make([]byte, copyBufferBytes)
	for isFirst := true; ; isFirst = false {
		h, err := from.Next()
		if errors.Is(err, io.EOF) {
			return to.Close()
		}
		if err == nil && isFirst {
			err = checkFirst(h)
		}
		if err != nil {
			return err
		}
		if !dropPrivileges(h) {
			continue
		}
		content, err := receive(from, h.Size, buffer, spool)
		if err != nil {
			return err
		}
		if err := to.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.Copy(to, content); err != nil {
			return err
		}
	}
}

// receive reads all of an entry, into buffer if it fits, and otherwise into spool.
func receive(from io.Reader, size int64, buffer []byte, spool *os.File) (io.Reader, error) {
	if size > int64(len(buffer)) {
		n, err := io.CopyBuffer(io.NewOffsetWriter(spool, 0), from, buffer)
		return io.NewSectionReader(spool, 0, n), err
	}
	received := bytes.NewBuffer(buffer[:0])
	_, err := received.ReadFrom(from)
	return received, err
}
