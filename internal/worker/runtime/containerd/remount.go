package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"

	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
)

// Remount updates the bind mounts of a host file in running containers after the file was replaced.
// Otherwise they would keep the old inode, such as a socket that no longer has a listener.
func (e *Engine) Remount(ctx context.Context, file string) error {
	file, err := filepath.EvalSymlinks(file)
	if err != nil {
		return fmt.Errorf("mount a file again: %w", err)
	}
	var errs []error
	for _, c := range e.all() {
		s := e.view(c)
		if !isRunning(s) || s.Pid == 0 {
			continue
		}
		for _, m := range s.Mounts {
			if source, err := filepath.EvalSymlinks(m.HostPath); m.Type != mount.TypeBind || err != nil || source != file {
				continue
			}
			err := errors.Join(e.relabelMount(&s, m), remount(s.Pid, c.id, file, m))
			if err != nil {
				errs = append(errs, fmt.Errorf("mount %s again in container %s: %w", file, c.id, err))
				continue
			}
			e.log.LogAttrs(ctx, slog.LevelDebug, "mounted a file again", slog.String("container_id", c.id), slog.String("file", file))
		}
	}
	return errors.Join(errs...)
}

// remount replaces the mount of a file in the mount namespace of a container's first process.
func remount(pid int, id, file string, m volumes.Mount) error {
	space, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it has ended
	}
	if err != nil {
		return err
	}
	defer space.Close() //nolint:errcheck // a handle
	root, err := archive.OpenRunning(pid, id)
	if err != nil {
		return nil // it has exited and the PID was reused
	}
	defer root.Close() //nolint:errcheck // a handle
	tree, err := unix.OpenTree(unix.AT_FDCWD, file, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fmt.Errorf("copy mount: %w", err)
	}
	defer unix.Close(tree) //nolint:errcheck // a handle
	var now unix.Stat_t
	if err := unix.Stat(file, &now); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		done <- func() error {
			if err := unix.Unshare(unix.CLONE_FS); err != nil { // setns fails otherwise
				return fmt.Errorf("leave the process's root: %w", err)
			}
			if err := unix.Setns(int(space.Fd()), unix.CLONE_NEWNS); err != nil {
				return fmt.Errorf("enter mount namespace: %w", err)
			}
			// The container may have replaced a directory of the path. It must not make this unmount anything else, such as the
			// read-only cover of /proc/sys: the last element is never followed.
			dir, name := filepath.Split(filepath.Clean(m.Destination))
			if err := unix.Chdir(dir); err != nil {
				return fmt.Errorf("enter %s: %w", dir, err)
			}
			var has unix.Stat_t
			if err := unix.Lstat(name, &has); err == nil && has.Ino == now.Ino && has.Dev == now.Dev {
				return nil
			}
			if err := unix.Unmount(name, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
				return fmt.Errorf("unmount the old file: %w", err)
			}
			if err := unix.MoveMount(tree, "", unix.AT_FDCWD, name, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
				return fmt.Errorf("mount the new file: %w", err)
			}
			flags := uintptr(unix.MS_REMOUNT | unix.MS_BIND | unix.MS_NOSUID | unix.MS_NODEV)
			if !m.RW {
				flags |= unix.MS_RDONLY
			}
			if err := unix.Mount("", name, "", flags, ""); err != nil {
				return fmt.Errorf("set the options of the mount: %w", err)
			}
			return unix.Mount("", name, "", unix.MS_PRIVATE, "")
		}()
	}()
	return <-done
}
