package shim

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// EnterCommand is the first argument that makes the shim binary run the command that
// follows in a mount namespace of its own, without the empty cgroup2 hierarchy that some
// hosts mount beside cgroup v1 and that crun does not support. Only /sys/fs/cgroup differs:
// all other mounts remain peers of the host's, so mounts propagate in both directions.
const EnterCommand = "enter"

const (
	cgroups = "/sys/fs/cgroup"
	unified = "unified" // the hierarchy of cgroup2 in it
)

// Hybrid reports whether a cgroup2 hierarchy is mounted beside cgroup v1.
func Hybrid() bool {
	var root, beside unix.Statfs_t
	if unix.Statfs(cgroups, &root) != nil || root.Type == unix.CGROUP2_SUPER_MAGIC {
		return false
	}
	return unix.Statfs(filepath.Join(cgroups, unified), &beside) == nil && beside.Type == unix.CGROUP2_SUPER_MAGIC
}

// enterFor has a command of crun run through EnterCommand if the shim does not have those mounts already. That is the case
// if containerd was started for runc, or before any runtime was installed.
func enterFor(cmd *exec.Cmd) {
	if filepath.Base(cmd.Args[0]) == "crun" && Hybrid() {
		self := fmt.Sprintf("/proc/%d/exe", os.Getpid())
		cmd.Path, cmd.Args = self, append([]string{self, EnterCommand, cmd.Path}, cmd.Args[1:]...)
	}
}

// Enter implements EnterCommand. It returns only if it fails.
func Enter(argv []string) error {
	if len(argv) == 0 {
		return errors.New("enter: no command")
	}
	runtime.LockOSThread() // the namespace belongs to this thread until exec makes it the process's
	if err := LeaveUnified(); err != nil {
		return err
	}
	if err := unix.Exec(argv[0], argv, os.Environ()); err != nil {
		return fmt.Errorf("enter: run %s: %w", argv[0], err)
	}
	return nil
}

// LeaveUnified moves the calling thread, which must be locked, to the mount namespace that EnterCommand describes.
func LeaveUnified() error {
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_FS); err != nil {
		return fmt.Errorf("enter: unshare: %w", err)
	}
	if _, err := os.Stat(filepath.Join(cgroups, unified)); err != nil {
		return nil //nolint:nilerr // there is nothing to leave
	}
	if err := unix.Mount("", cgroups, "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("enter: make %s a slave: %w", cgroups, err)
	}
	if err := remakeCgroups(); err != nil {
		return fmt.Errorf("enter: make %s without %s: %w", cgroups, unified, err)
	}
	return nil
}

// remakeCgroups moves all other hierarchies to a new directory that replaces the host's. Unmounting cgroup2 is not
// enough: crun mistakes the bare directory for a hierarchy, and leaves files of every container in it.
func remakeCgroups() error {
	old, err := os.Open(cgroups)
	if err != nil {
		return err
	}
	defer old.Close() //nolint:errcheck // read-only
	entries, err := old.ReadDir(0)
	if err != nil {
		return err
	}
	if err := unix.Unmount(filepath.Join(cgroups, unified), unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
		return err
	}
	if err := unix.Mount("tmpfs", cgroups, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=755"); err != nil {
		return err
	}
	for _, e := range entries {
		from, to := fmt.Sprintf("/proc/self/fd/%d/%s", old.Fd(), e.Name()), filepath.Join(cgroups, e.Name())
		var fs unix.Statfs_t
		if target, notLink := os.Readlink(from); notLink == nil {
			err = os.Symlink(target, to)
		} else if unix.Statfs(from, &fs) == nil && fs.Type == unix.CGROUP_SUPER_MAGIC {
			err = errors.Join(unix.Mkdir(to, 0o555), unix.Mount(from, to, "", unix.MS_MOVE, ""))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", e.Name(), err)
		}
	}
	return nil
}
