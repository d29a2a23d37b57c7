package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/seed"
)

// A project volume replaces a directory of a compose project. Like a bind mount, it hides the files of the image. It
// starts with the files of its seed, and belongs to the user of the first container that may write to it.

// unwrittenFile lies beside the data of a project volume from its creation until a container may write to it. Without
// it, the volume is never filled again, even if it is empty.
const unwrittenFile = "unwritten"

func ofProject(labels map[string]string) bool {
	return labels[volumespec.FilesLabel] == volumespec.FilesCopy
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
	chown := func(dir string) error {
		user, err := p.User()
		if err != nil {
			return err
		}
		return seed.Chown(root, dir, p.Seeds[v.Name], DefaultOwner(user, p.Rootfs, point.Destination), nil)
	}
	if files := p.Seeds[v.Name]; unwritten && len(files) > 0 {
		if err := p.s.stagingOf(v).fill(func(dir string) error { return extract(dir, files) }); err != nil {
			return fmt.Errorf("copy its initial files: %w", err)
		}
	}
	if _, err := root.Lstat(subpath); subpath != "" && errors.Is(err, fs.ErrNotExist) {
		if err := root.MkdirAll(subpath, 0o755); err != nil {
			return err
		}
		if err := chown(subpath); err != nil {
			return err
		}
	}
	if !unwritten || !point.RW {
		return nil
	}
	if err := chown("."); err != nil {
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

// extract unpacks a seed into a new directory. The files for which it names no owner belong to root.
func extract(dir string, files []byte) error {
	if err := seed.Extract(dir, files); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	return seed.Chown(root, ".", files, seed.Owner{}, nil)
}

// DefaultOwner returns who owns the project's files at a target: the container's user. If that is root, the program may
// switch to another user, for whom the image has then prepared its own directory there.
func DefaultOwner(user specs.User, rootfs []ctdmount.Mount, target string) seed.Owner {
	if user.UID != 0 {
		return seed.Owner{UID: int(user.UID), GID: int(user.GID)}
	}
	for _, layer := range archive.Layers(rootfs) {
		var st unix.Stat_t
		if path, err := continuity.RootPath(layer, target); err == nil && unix.Lstat(path, &st) == nil {
			return seed.Owner{UID: int(st.Uid), GID: int(st.Gid)}
		}
	}
	return seed.Owner{}
}
