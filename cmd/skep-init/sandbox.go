package main

import (
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// sandboxName is the program name under which the daemon runs skep-init to create a sandbox; see userns.NewNetwork.
const sandboxName = "skep-sandbox"

// newSandbox takes the arguments UID GID SIZE PATH. It creates a user namespace whose IDs from 0 are the host's from
// UID and GID, and a network namespace that it owns, and mounts the latter at PATH.
func newSandbox(args []string) error {
	if len(args) != 4 {
		return errors.New("the arguments are UID GID SIZE PATH")
	}
	uid, uidErr := strconv.Atoi(args[0])
	gid, gidErr := strconv.Atoi(args[1])
	size, sizeErr := strconv.Atoi(args[2])
	if err := errors.Join(uidErr, gidErr, sizeErr); err != nil {
		return err
	}
	runtime.LockOSThread()
	if err := actAs(uid); err != nil {
		return err
	}
	// The child only holds the namespaces: as a traced process, it stops before its first instruction.
	child, err := syscall.ForkExec("/proc/self/exe", []string{sandboxName}, &syscall.ProcAttr{Sys: &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{HostID: uid, Size: size}}, GidMappings: []syscall.SysProcIDMap{{HostID: gid, Size: size}},
		GidMappingsEnableSetgroups: true, Ptrace: true, Pdeathsig: syscall.SIGKILL,
	}})
	if err != nil {
		return err
	}
	err = errors.Join(unix.Mount(fmt.Sprintf("/proc/%d/ns/net", child), args[3], "", unix.MS_BIND, ""), unix.Kill(child, unix.SIGKILL))
	for {
		if _, waitErr := unix.Wait4(child, nil, 0, nil); waitErr != nil && !errors.Is(waitErr, unix.EINTR) {
			return err // the child is collected
		}
	}
}

// actAs gives the current thread an effective user, and keeps its capabilities. A user namespace belongs to the user that
// creates it, and counts toward that user's limits.
func actAs(uid int) error {
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return fmt.Errorf("read capabilities: %w", err)
	}
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged); errno != 0 {
		return fmt.Errorf("become user %d: %w", uid, errno)
	}
	if err := unix.Capset(&header, &sets[0]); err != nil {
		return fmt.Errorf("restore capabilities: %w", err)
	}
	return nil
}
