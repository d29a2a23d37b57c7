package userns

import (
	"errors"
	"fmt"
	"runtime"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
)

// overflowID is how the kernel shows an ID that has no mapping.
const overflowID = 65534

// Mapping maps the user and group IDs 0 to Size-1 of a container to host IDs. The zero value stands for the host's user
// namespace, and its methods leave IDs unchanged.
type Mapping struct {
	// UID and GID are the host IDs of the container's root.
	UID, GID uint32
	Size     uint32
}

// IsZero reports whether m stands for the host's user namespace.
func (m Mapping) IsZero() bool { return m.Size == 0 }

// ToHost returns the host IDs of a container's user and group. It fails if one of them has no mapping.
func (m Mapping) ToHost(uid, gid int) (hostUID, hostGID int, err error) {
	if m.IsZero() {
		return uid, gid, nil
	}
	if min(uid, gid) < 0 || max(uid, gid) >= int(m.Size) {
		return 0, 0, model.Errorf(model.Invalid, "the IDs %d:%d are outside of the container's user namespace: use IDs up to %d",
			uid, gid, m.Size-1)
	}
	return uid + int(m.UID), gid + int(m.GID), nil
}

// ToContainer returns a host user and group as the container sees them.
func (m Mapping) ToContainer(hostUID, hostGID int) (uid, gid int) {
	if m.IsZero() {
		return hostUID, hostGID
	}
	shift := func(id int, first uint32) int {
		id -= int(first)
		if id < 0 || id >= int(m.Size) {
			return overflowID
		}
		return id
	}
	return shift(hostUID, m.UID), shift(hostGID, m.GID)
}

// OCI returns the mappings of users and groups for an OCI specification.
func (m Mapping) OCI() (uids, gids []specs.LinuxIDMapping) {
	if m.IsZero() {
		return nil, nil
	}
	return []specs.LinuxIDMapping{{HostID: m.UID, Size: m.Size}}, []specs.LinuxIDMapping{{HostID: m.GID, Size: m.Size}}
}

// AsRoot runs f on a thread that creates files as the container's root and keeps the capabilities of this process. An
// idmapped mount refuses to create files for the host's root, which has no ID there.
func (m Mapping) AsRoot(f func() error) error {
	if m.IsZero() {
		return f()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if err := setFileIDs(int(m.UID), int(m.GID)); err != nil {
			done <- err // the thread stays locked and ends with this goroutine
			return
		}
		err := f()
		// The thread is restored and not ended: that would send the parent-death signal to the processes that it has started.
		restoreErr := setFileIDs(unix.Geteuid(), unix.Getegid())
		if restoreErr == nil {
			runtime.UnlockOSThread()
		}
		done <- errors.Join(err, restoreErr)
	}()
	return <-done
}

// setFileIDs sets the file system IDs of the calling thread, and restores the capabilities that this drops.
func setFileIDs(uid, gid int) error {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err := unix.Capget(&header, &caps[0]); err != nil {
		return fmt.Errorf("read capabilities: %w", err)
	}
	if err := errors.Join(unix.Setfsgid(gid), unix.Setfsuid(uid), unix.Capset(&header, &caps[0])); err != nil {
		return fmt.Errorf("act as user %d: %w", uid, err)
	}
	return nil
}
