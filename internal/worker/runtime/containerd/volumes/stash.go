package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// A stash is the directory _data/STASHES/ID, where STASHES is runtime.StashDir. It holds entries of the volume's copy
// with that ID, and has the owner, mode and attributes of that copy's root. It is built under the name ID.partial.
//
// The root user of a container can change stashes. So while containers may run, they are reached only through an
// [os.Root] or a mount that follows no links. stash, unstash and renameStash need a volume that is locked and idle.
const partialSuffix = ".partial"

func (s *Store) stashes(name string) string { return filepath.Join(s.data(name), runtime.StashDir) }

// hasStash reports whether a stash exists, and is not reached through a link.
func (s *Store) hasStash(name, id string) bool {
	return validID.MatchString(id) && isDir(s.stashes(name)) && isDir(filepath.Join(s.stashes(name), id))
}

// makePartial creates the empty directory in which a stash is built, and returns it with the directory of all stashes.
func (s *Store) makePartial(name, id string) (stashes *os.Root, partial string, _ error) {
	if !validID.MatchString(id) {
		return nil, "", model.Errorf(model.Invalid, "invalid ID of a copy of volume %s", name)
	}
	data, err := os.OpenRoot(s.data(name))
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = data.Close() }() // a directory
	if err := data.MkdirAll(runtime.StashDir, 0o700); err != nil {
		return nil, "", err
	}
	if !isDir(s.stashes(name)) {
		return nil, "", model.Errorf(model.Precondition, "%s is not a directory: delete it", s.stashes(name))
	}
	removeACLs(s.stashes(name)) // or restored files would inherit them
	stashes, err = data.OpenRoot(runtime.StashDir)
	if err != nil {
		return nil, "", err
	}
	partial = id + partialSuffix
	if stashes.RemoveAll(partial) == nil {
		err = stashes.Mkdir(partial, 0o700)
		if err == nil {
			return stashes, partial, nil
		}
	}
	return nil, "", errors.Join(fmt.Errorf("create directory %s in %s", partial, s.stashes(name)), err, stashes.Close())
}

// fillStash makes a stash of the directory NAME/_data that fill creates in dir.
func (s *Store) fillStash(name, id string, fill func(dir string) error) error {
	stashes, partial, err := s.makePartial(name, id)
	if err != nil {
		return err
	}
	defer func() { _ = errors.Join(stashes.RemoveAll(partial), stashes.Close()) }() // or else UndoTransfer does
	dir, err := s.confine(stashes, partial)
	if err != nil {
		return fmt.Errorf("prepare the disk of volume %s: %w", name, err)
	}
	defer func() { _ = dir.Close() }() // a directory
	if err := fill(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), dir.Fd())); err != nil {
		return err
	}
	filled := filepath.Join(partial, name, "_data")
	if info, err := stashes.Lstat(filled); err != nil || !info.IsDir() {
		return notInBackup(name)
	}
	if err := errors.Join(stashes.RemoveAll(id), stashes.RemoveAll(filepath.Join(filled, runtime.StashDir))); err != nil {
		return err
	}
	if err := stashes.Rename(filled, id); err != nil {
		return err
	}
	return s.wrote(unix.Syncfs(int(dir.Fd())))
}

// confine opens a directory through a mount that follows no links and opens no devices, so that writes below it cannot
// be redirected. The mount is detached, and ends when the file is closed.
func (s *Store) confine(root *os.Root, name string) (*os.File, error) {
	source, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = source.Close() }() // a directory
	point, err := s.Scratch()
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(point) }() // or else the next daemon does
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", source.Fd()), point, "", unix.MS_BIND, ""); err != nil {
		return nil, err
	}
	defer func() { _ = unix.Unmount(point, unix.MNT_DETACH) }() // it cannot be busy
	if err := unix.Mount("", point, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NOSYMFOLLOW|unix.MS_NODEV|unix.MS_NOSUID, ""); err != nil {
		return nil, err
	}
	return os.Open(point)
}

// stash moves all entries of a volume into a stash.
func (s *Store) stash(name, id string) error {
	dir := filepath.Join(s.stashes(name), id)
	if !s.hasStash(name, id) { // otherwise the volume's root may have the attributes of another copy
		stashes, partial, err := s.makePartial(name, id)
		if err != nil {
			return err
		}
		if err := errors.Join(stashes.Close(), replaceAttributes(filepath.Join(s.stashes(name), partial), s.data(name))); err != nil {
			return err
		}
		if err := s.rename(filepath.Join(s.stashes(name), partial), dir); err != nil {
			return err
		}
	}
	return s.moveAll(s.data(name), dir)
}

// unstash moves the entries of a stash, if there is one, into the volume.
func (s *Store) unstash(name, id string) error {
	if !s.hasStash(name, id) {
		return nil
	}
	dir := filepath.Join(s.stashes(name), id)
	if err := s.checkIdle(name); err != nil {
		return err
	}
	if err := replaceAttributes(s.data(name), dir); err != nil {
		return err
	}
	if err := s.moveAll(dir, s.data(name)); err != nil {
		return err
	}
	return s.dropStash(name, id)
}

// moveAll moves the entries of a directory into another, except the stashes. It replaces only an empty lostAndFound.
func (s *Store) moveAll(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		if e.Name() == runtime.StashDir {
			continue
		}
		if e.Name() == lostAndFound {
			_ = unix.Rmdir(target) // mostly there is none
		}
		if _, err := os.Lstat(target); err == nil {
			return model.Errorf(model.Precondition, "%s is in the way of %s: remove it", target, source)
		}
		if err := s.wrote(os.Rename(source, target)); err != nil {
			return err
		}
	}
	return errors.Join(atomicfile.SyncDir(to), atomicfile.SyncDir(from))
}

// renameStash gives a stash, if there is one, another ID.
func (s *Store) renameStash(name, from, to string) error {
	if from == to || !s.hasStash(name, from) || !validID.MatchString(to) {
		return nil
	}
	return s.rename(filepath.Join(s.stashes(name), from), filepath.Join(s.stashes(name), to))
}

// dropStash deletes a stash, complete or not, and the directory of stashes with the last one.
func (s *Store) dropStash(name, id string) error {
	if v := s.get(name); v == nil || v.external() || !validID.MatchString(id) || !isDir(s.stashes(name)) {
		return nil
	}
	data, err := os.OpenRoot(s.data(name))
	if err != nil {
		return err
	}
	defer func() { _ = data.Close() }() // a directory
	dir := filepath.Join(runtime.StashDir, id)
	if err := errors.Join(data.RemoveAll(dir), data.RemoveAll(dir+partialSuffix)); err != nil {
		return fmt.Errorf("delete a hidden copy of volume %s: %w", name, err)
	}
	if err := data.Remove(runtime.StashDir); err != nil && !errors.Is(err, fs.ErrExist) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.wrote(nil)
}

// replaceAttributes is copyAttributes for a directory that may have access control lists already.
func replaceAttributes(to, from string) error {
	removeACLs(to)
	return copyAttributes(to, from)
}

func removeACLs(dir string) {
	for _, name := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		_ = unix.Lremovexattr(dir, name) // most directories have none
	}
}
