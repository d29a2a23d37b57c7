package servicecmd

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

// moveEntries moves the content of a directory into another one. It replaces files, and merges directories.
func moveEntries(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := moveEntry(entry, filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

func moveEntry(entry fs.DirEntry, from, to string) error {
	old, err := os.Lstat(to)
	exists := err == nil
	switch {
	case exists && old.IsDir() && !entry.IsDir():
		return fmt.Errorf("%s is a directory, but its source is not: remove it, or choose another destination", to)
	case exists && !old.IsDir() && entry.IsDir():
		return fmt.Errorf("%s is not a directory, but its source is: remove it, or choose another destination", to)
	case !entry.IsDir():
		return moveFile(from, to)
	}
	info, err := entry.Info()
	if err != nil {
		return err
	}
	if err := os.Chmod(from, 0o700); err != nil { // moving a directory or its entries needs these rights
		return err
	}
	if exists || os.Rename(from, to) != nil { // which fails below a mount point
		if err := os.MkdirAll(to, 0o700); err != nil {
			return err
		}
		if err := moveEntries(from, to); err != nil {
			return err
		}
	}
	return setAttributes(to, info)
}

func setAttributes(path string, like fs.FileInfo) error {
	return errors.Join(os.Chmod(path, like.Mode()), os.Chtimes(path, time.Time{}, like.ModTime()))
}

// moveFile replaces a file at once. Below a mount point, it first copies the new one to that file system.
func moveFile(from, to string) error {
	if runtime.GOOS == "windows" {
		_ = os.Chmod(to, 0o600) // a read-only file cannot be replaced there
	}
	err := os.Rename(from, to)
	if !errors.Is(err, syscall.EXDEV) {
		return err
	}
	temporary := filepath.Join(filepath.Dir(to), stagingPrefix+rand.Text())
	defer os.Remove(temporary) //nolint:errcheck // it is gone after a success
	if err := copyFile(from, temporary); err != nil {
		return err
	}
	return os.Rename(temporary, to)
}

// copyFile copies a regular file or a symbolic link to a new name.
func copyFile(from, to string) error {
	if target, err := os.Readlink(from); err == nil {
		return os.Symlink(target, to)
	}
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file: name the mount point as the destination", filepath.Base(from))
	}
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // only read
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close(), setAttributes(to, info))
}
