package backupstore

import (
	"fmt"

	"golang.org/x/sys/unix"
)

func (s Store) checkRoom(size int) error {
	var free unix.Statfs_t
	if err := unix.Statfs(s.Dir, &free); err != nil {
		return fmt.Errorf("check free space in %s: %w", s.Dir, err)
	}
	if free.Bavail*uint64(free.Bsize) < uint64(size)+room {
		return fmt.Errorf("there is too little space for a backup in %s: %w", s.Dir, unix.ENOSPC)
	}
	return nil
}
