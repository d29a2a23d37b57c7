package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/safepath"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// This file restores directories and mounted files. No container uses them meanwhile. A restore creates its working
// directory, deletes the old files, has restic restore and verify the new ones there, and moves those into place. The
// working directory stays until the whole transfer is complete, and shows that a restore has begun.

// RestoreDirectories replaces the directories of a transfer with their backup. It skips those that it has completed.
func (c *Call) RestoreDirectories(ctx context.Context, t *skepv1.VolumeTransfer, targets []string) error {
	types, err := c.typesIn(ctx, t)
	if err != nil {
		return err
	}
	for _, d := range t.GetDirectories() {
		to, err := c.locate(d, targets)
		if err != nil {
			return err
		}
		for _, inner := range d.GetInner() {
			if types[dataOf(d.GetPath())+strings.TrimPrefix(inner, d.GetPath())] == "" {
				to.keep(d.GetPath(), inner)
			}
		}
		kind := types[dataOf(d.GetPath())]
		if kind != "dir" && kind != "file" {
			return notInBackup(t, d.GetPath())
		}
		if err := to.checkUnchanged(ctx, t, c.DataRoot); err != nil {
			return err
		}
		err = to.replace(t.GetId(), kind == "file", func(dir string) error {
			return c.repo.Restore(ctx, t.GetBackup().GetSnapshot(), dir, "/"+backups.EntryOf(d.GetPath()))
		})
		if err != nil {
			return fmt.Errorf("restore %s: %w", d.GetPath(), err)
		}
	}
	return nil
}

// checkUnchanged refuses to delete files that were not there when the restore was accepted, as after a reboot that has
// mounted a disk.
func (d *destination) checkUnchanged(ctx context.Context, t *skepv1.VolumeTransfer, dataRoot string) error {
	if t.GetReplace() && d.GetState().GetOccupied() {
		return nil
	}
	for dir := filepath.Dir(d.path); dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Lstat(filepath.Join(dir, workPrefix, "done-"+t.GetId())); err == nil { // its files came with an outer directory
			return nil
		}
	}
	state, err := d.describe(ctx, dataRoot, time.Time{})
	if err == nil && state.GetOccupied() && !state.GetBegun() {
		return model.Errorf(model.Precondition, "%s has files now, which it did not have when the restore began: check them, and the disk "+
			"that is mounted there. A restore with --replace deletes them", d.path)
	}
	return err
}

// typesIn returns the types of a transfer's directories and of their inner paths, by their paths in its backup.
func (c *Call) typesIn(ctx context.Context, t *skepv1.VolumeTransfer) (map[string]string, error) {
	var paths []string
	for _, d := range t.GetDirectories() {
		paths = append(paths, dataOf(d.GetPath()))
		for _, inner := range d.GetInner() {
			paths = append(paths, dataOf(d.GetPath())+strings.TrimPrefix(inner, d.GetPath()))
		}
	}
	types := map[string]string{}
	return types, c.repo.Files(ctx, t.GetBackup().GetSnapshot(), false, paths, func(f restic.File) {
		if slices.Contains(paths, f.Path) {
			types[f.Path] = f.Type
		}
	})
}

// replace replaces the destination with the entry that unpack restores into a directory. id is that of the transfer.
func (d *destination) replace(id string, isFile bool, unpack func(dir string) error) error {
	base, work := d.path, workPrefix
	if isFile {
		base, work = filepath.Dir(d.path), workBeside(d.path)
	} else if err := d.removeFile(); err != nil {
		return err
	}
	root, err := makeRoot(base)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // a directory
	done := filepath.Join(work, "done-"+id)
	if _, err := root.Lstat(done); err == nil {
		return nil
	}
	if err := makeWork(root, work); err != nil {
		return err
	}
	if !isFile {
		if err := removeEntries(root, ".", append(slices.Clone(d.kept), work)); err != nil {
			return err
		}
	}
	confined := map[bool]string{false: base, true: filepath.Join(base, work)}[isFile]
	if err := treecopy.Read([]string{confined}, func() error { return unpack(filepath.Join(base, work)) }); err != nil {
		return errors.Join(err, removeEntries(root, work, nil)) // the disk may be full
	}
	if restored := filepath.Join(work, dataOf(d.GetPath())); isFile {
		err = moveFile(root, restored, filepath.Base(d.path))
	} else {
		err = d.merge(root, restored, ".")
	}
	if err == nil {
		err = syncDisk(root)
	}
	if err != nil {
		return err
	}
	return root.WriteFile(done, nil, 0o600)
}

// removeFile removes a regular file that is where the backup has a directory.
func (d *destination) removeFile() error {
	parent, err := makeRoot(filepath.Dir(d.path))
	if err != nil {
		return err
	}
	if info, statErr := parent.Lstat(filepath.Base(d.path)); statErr == nil && info.Mode().IsRegular() {
		err = parent.Remove(filepath.Base(d.path))
	}
	return errors.Join(err, parent.Close())
}

// makeRoot opens a directory without following a link. It creates it and its parents if they are missing.
func makeRoot(dir string) (*os.Root, error) {
	f, err := openExact(dir)
	if errors.Is(err, fs.ErrNotExist) {
		parent, parentErr := makeRoot(filepath.Dir(dir))
		if parentErr != nil {
			return nil, parentErr
		}
		if err := errors.Join(parent.Mkdir(filepath.Base(dir), 0o755), parent.Close()); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
		f, err = openExact(dir)
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // a path only
	return os.OpenRoot(safepath.Proc(int(f.Fd())))
}

// makeWork leaves an empty working directory that only root can enter. One that exists is never absent meanwhile.
func makeWork(root *os.Root, work string) error {
	if info, err := root.Lstat(work); err != nil || !info.IsDir() {
		if err := errors.Join(root.RemoveAll(work), root.Mkdir(work, 0o700)); err != nil {
			return err
		}
	}
	dir, err := root.Open(work)
	if err != nil {
		return err
	}
	_ = unix.Fremovexattr(int(dir.Fd()), "system.posix_acl_default") // restored files would inherit it; mostly there is none
	return errors.Join(dir.Chmod(0o700), dir.Sync(), dir.Close(), removeEntries(root, work, nil))
}

func names(root *os.Root, dir string) ([]string, error) {
	f, err := root.Open(dir)
	if err != nil {
		return nil, err
	}
	list, err := f.Readdirnames(-1)
	return list, errors.Join(err, f.Close())
}

// leadsTo reports whether a path is a directory, and an ancestor of one of some others.
func leadsTo(root *os.Root, path string, others []string) bool {
	if !slices.ContainsFunc(others, func(other string) bool { return strings.HasPrefix(other, path+"/") }) {
		return false
	}
	info, err := root.Lstat(path)
	return err == nil && info.IsDir()
}

// removeEntries empties a directory, apart from some paths and their ancestors.
func removeEntries(root *os.Root, dir string, kept []string) error {
	list, err := names(root, dir)
	for i := 0; err == nil && i < len(list); i++ {
		switch path := filepath.Join(dir, list[i]); {
		case slices.Contains(kept, path):
		case leadsTo(root, path, kept):
			err = removeEntries(root, path, kept)
		default:
			err = root.RemoveAll(path)
		}
	}
	return err
}

// merge moves the entries of a restored directory into one that removeEntries has left, and gives that its attributes.
func (d *destination) merge(root *os.Root, from, to string) error {
	source, err := root.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }() // a directory
	attributes, err := treecopy.Attributes(source)
	if err != nil {
		return err
	}
	list, err := source.Readdirnames(-1)
	for i := 0; err == nil && i < len(list); i++ {
		entry, path := filepath.Join(from, list[i]), filepath.Join(to, list[i])
		info, infoErr := root.Lstat(entry)
		switch _, missing := root.Lstat(path); {
		case strings.HasPrefix(list[i], workPrefix):
		case missing != nil:
			err = root.Rename(entry, path)
		case slices.Contains(d.kept, path):
		case infoErr == nil && info.IsDir() && leadsTo(root, path, d.kept):
			err = d.merge(root, entry, path)
		default:
			err = model.Errorf(model.Precondition, "the backup has a file at %s, where a directory holds other data: move that away",
				filepath.Join(d.path, path))
		}
	}
	if err != nil {
		return err
	}
	dir, err := root.Open(to)
	if err != nil {
		return err
	}
	return errors.Join(treecopy.SetAttributes(dir, attributes), dir.Close())
}

// moveFile moves a file to a path that may have a file, or an empty directory as Docker Engine creates for a missing one.
func moveFile(root *os.Root, from, to string) error {
	if info, err := root.Lstat(to); err == nil && info.IsDir() {
		if err := root.Remove(to); err != nil {
			return model.Errorf(model.Precondition, "the backup has a file, but there is a directory with other data: move that away: %w", err)
		}
	}
	return root.Rename(from, to)
}

func syncDisk(root *os.Root) error {
	dir, err := root.Open(".")
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close())
}

// FinishDirectories removes the working directories of a transfer.
func (c *Call) FinishDirectories(t *skepv1.VolumeTransfer, targets []string) error {
	for _, d := range t.GetDirectories() {
		to, err := c.locate(d, targets)
		if err != nil {
			return err
		}
		for _, work := range to.workDirs() {
			if err := removeWork(work); err != nil {
				return fmt.Errorf("remove %s: %w", work, err)
			}
		}
	}
	return nil
}

// removeWork removes a working directory, if it exists, and keeps the modification time of its parent.
func removeWork(work string) error {
	if _, err := os.Lstat(work); err != nil {
		return nil // there is none
	}
	parent, err := makeRoot(filepath.Dir(work))
	if err != nil {
		return err
	}
	defer func() { _ = parent.Close() }() // a directory
	info, err := parent.Lstat(".")
	if err != nil {
		return err
	}
	return errors.Join(parent.RemoveAll(filepath.Base(work)), parent.Chtimes(".", info.ModTime(), info.ModTime()), syncDisk(parent))
}
