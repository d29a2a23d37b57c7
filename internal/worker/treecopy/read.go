package treecopy

import (
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
)

// Read calls read in a mount namespace in which no symbolic link in dirs is followed, and no device is opened. Programs
// that read starts from its own goroutine inherit that, so a container cannot lead them to the files of the host.
func Read(dirs []string, read func() error) error {
	return inNamespace(func() error {
		for _, dir := range dirs {
			if err := restrict(dir); err != nil {
				return err
			}
		}
		return read()
	})
}

func inNamespace(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends with its namespace
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			done <- fmt.Errorf("create a mount namespace: %w", err)
		} else if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
			done <- fmt.Errorf("keep mounts in their namespace: %w", err)
		} else {
			done <- f()
		}
	}()
	return <-done
}

func restrict(dir string) error {
	if err := unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s: %w", dir, err)
	}
	return safepath.Restrict(dir)
}
