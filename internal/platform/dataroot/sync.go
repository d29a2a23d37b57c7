package dataroot

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Sync returns when all changes to the file system of dir are durable.
func Sync(dir string) error {
	f, err := os.Open(dir)
	if err == nil {
		err = errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
	}
	if err != nil {
		return fmt.Errorf("sync the file system of %s: %w", dir, err)
	}
	return nil
}
