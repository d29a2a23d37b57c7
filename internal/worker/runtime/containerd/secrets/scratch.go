package secrets

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"github.com/opencontainers/selinux/go-selinux/label"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/seed"
)

// The scratch paths of a container share a second file system, which has a size because the container writes to it. Each
// has a numbered directory there, with its files below scratchFiles and a link to where the container sees them.
const (
	scratchDir    = "scratch"
	scratchFiles  = "files"
	scratchTarget = "target"
)

// Scratch is a file or directory that a container may change, and that is discarded with it.
type Scratch struct {
	Target  string
	Archive []byte
	// Owner gets the files for which the archive names none.
	Owner seed.Owner
}

// WriteScratch adds scratch paths to the files that Write has stored. toHost maps the IDs of their owners.
func (s Store) WriteScratch(id string, list []Scratch, toHost func(uid, gid int) (int, int, error)) error {
	if len(list) == 0 {
		return nil
	}
	dir := filepath.Join(s.dir(id), scratchDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("make directory for scratch paths: %w", err)
	}
	options := label.FormatMountLabel(fmt.Sprintf("mode=0700,size=%d", volumespec.ScratchBytes), s.MountLabel)
	if unix.Mount("tmpfs", dir, "tmpfs", fileFlags, "noswap,"+options) != nil { // the option needs Linux 6.4
		if err := unix.Mount("tmpfs", dir, "tmpfs", fileFlags, options); err != nil {
			return fmt.Errorf("mount memory for scratch paths: %w", err)
		}
	}
	for i, one := range list {
		if err := one.write(filepath.Join(dir, strconv.Itoa(i)), toHost); err != nil {
			return fmt.Errorf("fill scratch path %s: %w", one.Target, err)
		}
	}
	return nil
}

func (s Scratch) write(dir string, toHost func(uid, gid int) (int, int, error)) error {
	if s.Target == "/" {
		return errors.New("it cannot be the root directory")
	}
	files := filepath.Join(dir, scratchFiles)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := seed.Extract(files, s.Archive); err != nil {
		return err
	}
	root, err := os.OpenRoot(files)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	// The OCI runtime would follow a link on the host.
	if info, err := root.Lstat(volumespec.ScratchEntry); err != nil || info.Mode()&fs.ModeSymlink != 0 {
		return fmt.Errorf("its archive has no file or directory %q", volumespec.ScratchEntry)
	}
	if err := seed.Chown(root, volumespec.ScratchEntry, s.Archive, s.Owner, toHost); err != nil {
		return err
	}
	return os.Symlink(s.Target, filepath.Join(dir, scratchTarget))
}

// scratchMounts returns the mounts of the scratch paths in the directory of a container.
func scratchMounts(dir string) (list []specs.Mount, _ error) {
	entries, err := os.ReadDir(filepath.Join(dir, scratchDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		one := filepath.Join(dir, scratchDir, e.Name())
		target, err := os.Readlink(filepath.Join(one, scratchTarget))
		if err != nil {
			return nil, err
		}
		list = append(list, specs.Mount{
			Destination: target, Type: "bind", Source: filepath.Join(one, scratchFiles, volumespec.ScratchEntry),
			Options: []string{"bind", "rw", "nosuid", "nodev", "rprivate"},
		})
	}
	return list, nil
}
