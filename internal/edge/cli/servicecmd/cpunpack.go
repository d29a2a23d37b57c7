package servicecmd

import (
	"archive/tar"
	"bufio"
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

// stagingPrefix begins the names of what a download has not yet put in place.
const stagingPrefix = ".skep-cp-"

// unpackComplete unpacks a downloaded archive to a local path. It receives everything into a temporary directory first,
// and then renames the files, so that an interruption leaves each file either old or complete.
func unpackComplete(content io.Reader, source archive.CopyInfo, to string) error {
	check := func(*tar.Header) error { return nil }
	if !isDirectory(to) {
		// The library follows such a link, which an earlier copy from the same task may have created.
		if info, err := os.Lstat(filepath.Clean(to)); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return fmt.Errorf("%s is a symbolic link: remove it, or name the file that it points to", to)
		}
		check = refuseDirectoryLink(to)
	}
	destination, err := archive.CopyInfoDestinationPath(filepath.FromSlash(to))
	if err != nil {
		return err
	}
	checked, pipe := io.Pipe()
	defer checked.Close() //nolint:errcheck // only read
	dir, renamed, err := archive.PrepareArchiveCopy(checked, source, destination)
	if err != nil {
		return err
	}
	defer renamed.Close() //nolint:errcheck // only read
	staging, err := os.MkdirTemp(dir, stagingPrefix)
	if err != nil {
		return err
	}
	defer os.RemoveAll(staging) //nolint:errcheck // the result of the copy matters more
	go func() {                 // ends when either side is closed
		pipe.CloseWithError(passUnprivileged(pipe, content, check))
	}()
	if err := archive.UntarUncompressed(renamed, staging, &archive.TarOptions{NoLchown: true, NoOverwriteDirNonDir: true}); err != nil {
		return err
	}
	return moveEntries(staging, dir)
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

// passUnprivileged copies the entries of an archive without their privileges. It applies checkFirst to the first one,
// which is the source itself. It ends the new archive only if content ends without an error.
func passUnprivileged(out io.Writer, content io.Reader, checkFirst func(*tar.Header) error) error {
	batches, buffer := bufio.NewWriterSize(out, copyBufferBytes), make([]byte, copyBufferBytes)
	to, from := tar.NewWriter(batches), tar.NewReader(content)
	for isFirst := true; ; isFirst = false {
		h, err := from.Next()
		if errors.Is(err, io.EOF) {
			break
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
		if err := to.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(to, from, buffer); err != nil { //nolint:gosec // the user has asked for these files
			return err
		}
	}
	if _, err := io.Copy(io.Discard, content); err != nil {
		return err
	}
	return cmp.Or(to.Close(), batches.Flush())
}
