// Package bolt opens bbolt databases that may be corrupt, for example after a disk fault, a partial copy or a
// rollback of the host. bbolt itself panics or crashes the process on many such files. A corrupt file is renamed,
// never deleted, and replaced by an empty database; the caller handles the data loss. The package holds no state.
package bolt

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// lockTimeout is the timeout for acquiring a database's file lock from another process.
const lockTimeout = 10 * time.Second

// DamageError reports that a database was corrupt.
type DamageError struct {
	// Path is the database's path; Aside is where the corrupt file was moved.
	Path, Aside string
	// Cause is what is wrong with it.
	Cause error
}

// Error names both files and the cause.
func (d *DamageError) Error() string {
	return fmt.Sprintf("%s is damaged (%v) and was set aside as %s", d.Path, d.Cause, d.Aside)
}

// Unwrap returns the cause.
func (d *DamageError) Unwrap() error { return d.Cause }

// errEmpty reports an existing file of length zero, which is never a valid database.
var errEmpty = errors.New("the file is empty")

// Open opens the database at path, creating it if needed. If damage is not nil, the file was corrupt and has been
// renamed, and db is a new, empty database. A lock held by another process, a full disk and missing permissions
// are returned as err.
func Open(path string) (db *bbolt.DB, damage *DamageError, err error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		db, err = open(path)
		return db, nil, err
	case err != nil:
		return nil, nil, fmt.Errorf("open database: %w", err)
	case !info.Mode().IsRegular():
		return nil, nil, fmt.Errorf("open database: %s is not a regular file", path)
	}
	cause := errEmpty
	if info.Size() > 0 {
		db, cause, err = examine(path, info.Size())
		if err != nil || cause == nil {
			return db, nil, err
		}
	}
	damage = &DamageError{Path: path, Cause: cause}
	damage.Aside, err = SetAside(path)
	if err != nil {
		return nil, nil, errors.Join(cause, err)
	}
	db, err = open(path)
	return db, damage, err
}

// Unreadable reports whether an error from Check is an I/O or permission error, in which case it is unknown
// whether the file is corrupt.
func Unreadable(err error) bool {
	_, ok := errors.AsType[*fs.PathError](err)
	return ok
}

// Check verifies the database at path, which no process may have open. It returns nil if the database is intact.
func Check(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open database: %w", err)
	}
	defer func() { _ = f.Close() }() // only read from
	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("open database: %w", err)
	}
	if info.Size() == 0 {
		return errEmpty
	}
	return verify(f, info.Size())
}

func open(path string) (*bbolt.DB, error) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockTimeout, NoFreelistSync: true})
	if err != nil {
		return nil, fmt.Errorf("open database %s: %w", path, err)
	}
	return db, nil
}

// examine verifies the whole database, then opens it. damage reports corruption; err reports any other failure.
func examine(path string, size int64) (db *bbolt.DB, damage, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, fmt.Errorf("open database: %w", err)
	}
	defer func() { _ = f.Close() }() // which unlocks it
	if err := lock(f); err != nil {
		return nil, nil, fmt.Errorf("open database %s: %w", path, err)
	}
	if damage := verify(f, size); damage != nil {
		if Unreadable(damage) {
			return nil, nil, fmt.Errorf("open database: %w", damage)
		}
		return nil, damage, nil
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_UN); err != nil {
		return nil, nil, fmt.Errorf("open database %s: %w", path, err)
	}
	db, err = open(path)
	return db, nil, err
}

// lock waits until no other process has the database open, because concurrent writes would look like corruption.
func lock(f *os.File) error {
	for end := time.Now().Add(lockTimeout); ; time.Sleep(50 * time.Millisecond) {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, unix.EWOULDBLOCK):
			return fmt.Errorf("lock it: %w", err)
		case time.Now().After(end):
			return errors.New("another process has it open")
		}
	}
}

// SetAside renames a corrupt file or directory to an unused name and returns the new path.
func SetAside(path string) (string, error) {
	aside := path + ".damaged"
	for n := 2; ; n++ {
		if _, err := os.Lstat(aside); err == nil {
			aside = fmt.Sprintf("%s.damaged-%d", path, n)
			continue
		}
		if err := os.Rename(path, aside); err != nil {
			return "", fmt.Errorf("set damaged %s aside: %w", path, err)
		}
		return aside, nil
	}
}
