package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/safepath"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// A backup with directories reads its places from a staging directory, where each is mounted as ENTRY/_data. The mounts
// exist only in the mount namespace of the thread that reads them, so no cleanup can delete the data below them.

// stagingDir is where the places are mounted.
func (b *backup) stagingDir() string { return filepath.Join(b.work, "source") }

// staged returns where a directory is mounted, relative to the staging directory.
func (p *place) staged() string { return filepath.Join(backups.EntryOf(p.order.GetName()), "_data") }

// read calls f in a mount namespace in which the places are staged, and no link in them is followed.
func (b *backup) read(f func() error) error {
	return treecopy.Read(b.volumeDirs(), func() error {
		if err := b.stage(); err != nil {
			return err
		}
		return f()
	})
}

// stage mounts the places. The calling thread must have a private mount namespace.
func (b *backup) stage() error {
	if len(b.directories) == 0 {
		return nil
	}
	root := b.stagingDir()
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", root, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, "mode=0700"); err != nil {
		return fmt.Errorf("mount the staging directory: %w", err)
	}
	for _, v := range b.order.GetVolumes() {
		to := filepath.Join(root, v.GetName())
		if err := os.Mkdir(to, 0o700); err != nil {
			return err
		}
		if err := unix.Mount(filepath.Join(b.volumesDir, v.GetName()), to, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return fmt.Errorf("mount volume %s: %w", v.GetName(), err)
		}
	}
	for _, p := range b.directories {
		if err := p.mount(filepath.Join(root, p.staged())); err != nil {
			return fmt.Errorf("mount %s: %w", p.order.GetName(), err)
		}
	}
	return nil
}

// mount mounts the place at a new path. It fails if a link has replaced a part of its path.
func (p *place) mount(to string) error {
	fd, err := unix.Openat2(unix.AT_FDCWD, p.path, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // the mount keeps the file
	var stat unix.Stat_t
	if err := errors.Join(unix.Fstat(fd, &stat), os.MkdirAll(filepath.Dir(to), 0o755)); err != nil {
		return err
	}
	switch kind := stat.Mode & unix.S_IFMT; {
	case p.isFile && kind == unix.S_IFREG:
		err = os.WriteFile(to, nil, 0o600)
	case !p.isFile && kind == unix.S_IFDIR:
		err = os.Mkdir(to, 0o700)
	default:
		err = errors.New("it was replaced during the backup")
	}
	if err == nil {
		err = unix.Mount(safepath.Proc(fd), to, "", unix.MS_BIND, "")
	}
	if err != nil {
		return err
	}
	return safepath.Restrict(to)
}

// addDirectories makes the staging directory the source, if there are directories.
func (b *backup) addDirectories() {
	for _, p := range b.directories {
		b.source.Dir, b.source.Paths = b.stagingDir(), append(b.source.Paths, p.staged())
		p.except = nil
		for _, rel := range p.nested() {
			if info, err := os.Lstat(filepath.Join(p.path, rel)); err == nil && info.Mode().Type() == fs.ModeSymlink {
				continue // the link belongs to this directory, whatever becomes of its target
			}
			p.except = append(p.except, rel)
			b.source.Exclude = append(b.source.Exclude, restic.Literal(filepath.Join(p.staged(), rel)))
		}
	}
}

// written returns the directories that containers can write to.
func (b *backup) written() []*place {
	return slices.DeleteFunc(slices.Clone(b.directories), func(p *place) bool { return !p.order.GetWritten() })
}

// changing returns the staged places that containers can write to.
func (b *backup) changing() []string {
	dirs := b.volumeDirs()
	for _, p := range b.written() {
		dirs = append(dirs, filepath.Join(b.stagingDir(), p.staged()))
	}
	return dirs
}

// trees returns the volumes and some directories, at the paths where restic reads them.
func (b *backup) trees(directories []*place) (list []treecopy.Tree) {
	for _, v := range b.order.GetVolumes() {
		list = append(list, treecopy.Tree{Root: filepath.Join(b.source.Dir, v.GetName(), "_data"), Except: []string{runtime.StashDir}})
	}
	for _, p := range directories {
		list = append(list, treecopy.Tree{Root: filepath.Join(b.source.Dir, p.staged()), Except: p.except})
	}
	return list
}

// measureChanges is [treecopy.Checkpoint.Measure] for staged trees.
func (b *backup) measureChanges(ctx context.Context, since treecopy.Checkpoint, limit int, trees []treecopy.Tree) (treecopy.Size, error) {
	var size treecopy.Size
	err := b.read(func() (err error) {
		size, err = since.Measure(ctx, limit, trees)
		return err
	})
	return size, err
}
