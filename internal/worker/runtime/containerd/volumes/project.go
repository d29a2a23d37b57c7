package volumes

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	continuity "github.com/containerd/continuity/fs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// A project volume replaces a directory of a compose project. Like a bind mount, it hides the files of the image. It
// starts with the files of its seed, and belongs to the user of the first container that may write to it.

// unwrittenFile lies beside the data of a project volume from its creation until a container may write to it. Without
// it, the volume is never filled again, even if it is empty.
const unwrittenFile = "unwritten"

func ofProject(labels map[string]string) bool {
	return labels[volumespec.FilesLabel] == volumespec.FilesCopy
}

// TakeSeeds separates the seeds of volumes, by their names, from the files that a container sees.
func TakeSeeds(files []runtime.File) (seeds map[string][]byte, rest []runtime.File) {
	var parts []runtime.File
	for _, f := range files {
		if strings.HasPrefix(f.Path, volumespec.SeedDir+"/") {
			parts = append(parts, f)
		} else {
			rest = append(rest, f)
		}
	}
	slices.SortFunc(parts, func(a, b runtime.File) int { return strings.Compare(a.Path, b.Path) })
	seeds = map[string][]byte{}
	for _, f := range parts {
		name := filepath.Base(filepath.Dir(f.Path))
		seeds[name] = append(seeds[name], f.Data...)
	}
	return seeds, rest
}

// markUnwritten marks a new project volume, unless its directory already has data.
func (s *Store) markUnwritten(name string) error {
	if empty, err := isEmpty(s.data(name)); err != nil || !empty {
		return err
	}
	return atomicfile.Write(filepath.Join(s.dir(name), unwrittenFile), nil, 0o600)
}

// prepareProject gives a new project volume its files and its owner, and creates a missing subpath.
func (p *plan) prepareProject(ctx context.Context, v *record, point container.MountPoint, subpath string) error {
	unlock, err := p.s.filling.Lock(ctx, v.Name)
	if err != nil {
		return err
	}
	defer unlock()
	root, err := os.OpenRoot(p.s.data(v.Name))
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	marker := filepath.Join(p.s.dir(v.Name), unwrittenFile)
	_, err = os.Stat(marker)
	unwritten := err == nil
	if seed := p.Seeds[v.Name]; unwritten && len(seed) > 0 {
		if err := p.s.stagingOf(v).fill(func(dir string) error { return extract(dir, seed) }); err != nil {
			return fmt.Errorf("copy its initial files: %w", err)
		}
	}
	if _, err := root.Lstat(subpath); subpath != "" && errors.Is(err, fs.ErrNotExist) {
		if err := root.MkdirAll(subpath, 0o755); err != nil {
			return err
		}
		if err := p.chown(root, subpath, point.Destination); err != nil {
			return err
		}
	}
	if !unwritten || !point.RW {
		return nil
	}
	if err := p.chown(root, ".", point.Destination); err != nil {
		return err
	}
	if err := syncFileSystem(root.Name()); err != nil {
		return err
	}
	if err := os.Remove(marker); err != nil {
		return err
	}
	return atomicfile.SyncDir(p.s.dir(v.Name))
}

// chown gives a tree to the container's user. If that is root, the program may switch to another user, for whom the
// image has then prepared its own directory at target.
func (p *plan) chown(root *os.Root, dir, target string) error {
	user, err := p.User()
	if err != nil {
		return err
	}
	if user.UID == 0 {
		user.UID, user.GID = p.ownerInImage(target)
	}
	return fs.WalkDir(root.FS(), filepath.Clean(dir), func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(name, int(user.UID), int(user.GID))
	})
}

// ownerInImage returns the owner of a path in the topmost layer that has it, or root.
func (p *plan) ownerInImage(target string) (uid, gid uint32) {
	for _, layer := range archive.Layers(p.Rootfs) {
		var st unix.Stat_t
		if path, err := continuity.RootPath(layer, target); err == nil && unix.Lstat(path, &st) == nil {
			return st.Uid, st.Gid
		}
	}
	return 0, 0
}

// extract unpacks a seed into a new directory. Any operator can write a seed, so it may hold only files and directories.
func extract(dir string, seed []byte) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	r, left := tar.NewReader(bytes.NewReader(seed)), int64(len(seed))
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		left -= max(0, h.Size) // a sparse file can be larger than its archive
		switch mode := h.FileInfo().Mode().Perm(); {
		case h.Typeflag == tar.TypeDir && h.Size == 0:
			err = root.Mkdir(h.Name, mode)
		case h.Typeflag == tar.TypeReg && left >= 0:
			var data []byte
			if data, err = io.ReadAll(r); err == nil {
				err = root.WriteFile(h.Name, data, mode)
			}
		default:
			err = fmt.Errorf("%s is neither a regular file nor a directory", h.Name)
		}
		if err != nil {
			return err
		}
	}
}
