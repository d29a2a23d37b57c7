// Package seed unpacks the tar archives with the initial files of project volumes and scratch paths, which
// docs/format/seeds.md specifies. Any operator can write one, so the package trusts none. It keeps no state.
package seed

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Take separates the archives below a directory from the files that a container sees. The parts of the archive with a
// key are the files DIR/KEY/PART.
func Take(files []runtime.File, dir string) (archives map[string][]byte, rest []runtime.File) {
	var parts []runtime.File
	for _, f := range files {
		if strings.HasPrefix(f.Path, dir+"/") {
			parts = append(parts, f)
		} else {
			rest = append(rest, f)
		}
	}
	slices.SortFunc(parts, func(a, b runtime.File) int { return strings.Compare(a.Path, b.Path) })
	archives = map[string][]byte{}
	for _, f := range parts {
		key := filepath.Dir(strings.TrimPrefix(f.Path, dir+"/"))
		archives[key] = append(archives[key], f.Data...)
	}
	return archives, rest
}

// Owner is the owner of a file.
type Owner struct{ UID, GID int }

// Extract unpacks an archive into a new directory. The files belong to the caller until [Chown].
func Extract(dir string, archive []byte) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	r, left := tar.NewReader(bytes.NewReader(archive)), int64(len(archive))
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		left -= max(0, h.Size)
		if left < 0 {
			return fmt.Errorf("%s is larger than its archive", h.Name)
		}
		if err := create(root, h, r); err != nil {
			return err
		}
	}
}

func create(root *os.Root, h *tar.Header, content io.Reader) error {
	mode := h.FileInfo().Mode()
	switch h.Typeflag {
	case tar.TypeDir:
		if h.Name != "." {
			if err := root.Mkdir(h.Name, 0o700); err != nil {
				return err
			}
		}
		return root.Chmod(h.Name, mode&(fs.ModePerm|fs.ModeSetgid|fs.ModeSticky))
	case tar.TypeReg:
		data, err := io.ReadAll(content)
		if err != nil {
			return err
		}
		if err := root.WriteFile(h.Name, data, 0o600); err != nil {
			return err
		}
		return root.Chmod(h.Name, mode.Perm())
	case tar.TypeSymlink:
		target := filepath.Join(filepath.Dir(h.Name), h.Linkname) //nolint:gosec // checked next, and never opened
		if filepath.IsAbs(h.Linkname) || !filepath.IsLocal(target) {
			return fmt.Errorf("the symbolic link %s leads out of its archive", h.Name)
		}
		return root.Symlink(h.Linkname, h.Name)
	default:
		return fmt.Errorf("%s is not a regular file, a directory or a symbolic link", h.Name)
	}
}

// Chown gives each file of a tree the user and the group that an archive names for it, or else those of fallback. toHost
// maps the IDs, unless it is nil.
func Chown(root *os.Root, dir string, archive []byte, fallback Owner, toHost func(uid, gid int) (int, int, error)) error {
	headers := map[string]tar.Header{}
	r := tar.NewReader(bytes.NewReader(archive))
	for h, err := r.Next(); err == nil; h, err = r.Next() { // Extract reports errors
		headers[filepath.Clean(h.Name)] = *h
	}
	return fs.WalkDir(root.FS(), filepath.Clean(dir), func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		owner, h := fallback, headers[name]
		if h.Uname != "" {
			owner.UID = h.Uid
		}
		if h.Gname != "" {
			owner.GID = h.Gid
		}
		if toHost != nil {
			owner.UID, owner.GID, err = toHost(owner.UID, owner.GID)
			if err != nil {
				return fmt.Errorf("owner of %s: %w", name, err)
			}
		}
		return root.Lchown(name, owner.UID, owner.GID)
	})
}
