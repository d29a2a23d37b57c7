package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"github.com/opencontainers/selinux/go-selinux/label"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
)

// This file handles namespaces and /dev/shm shared with another container through a "container:ID" mode.

const shmPath = "/dev/shm"

// resolveDonors replaces the container names in host's modes with IDs, because names can change.
func (e *Engine) resolveDonors(host *container.HostConfig) error {
	if host.PidMode.IsContainer() {
		c, err := e.find(host.PidMode.Container())
		if err != nil {
			return model.Errorf(model.Invalid, "%w", err)
		}
		host.PidMode = container.PidMode("container:" + c.id)
	}
	if host.IpcMode.IsContainer() {
		c, err := e.find(host.IpcMode.Container())
		if err != nil {
			return model.Errorf(model.Invalid, "%w", err)
		}
		host.IpcMode = container.IpcMode("container:" + c.id)
	}
	if host.NetworkMode.IsContainer() {
		if c, err := e.find(host.NetworkMode.ConnectedContainer()); err == nil { // otherwise Start reports the error
			host.NetworkMode = container.NetworkMode("container:" + c.id)
		}
	}
	return nil
}

// namespacesToJoin returns the network namespace that a container's sandbox made and those of
// other containers that it shares.
func (e *Engine) namespacesToJoin(s *saved) (map[specs.LinuxNamespaceType]string, error) {
	out := map[specs.LinuxNamespaceType]string{specs.NetworkNamespace: s.Sandbox.NetNS}
	if mode := s.Host.NetworkMode; mode.IsContainer() {
		donor, err := e.find(mode.ConnectedContainer())
		if err != nil {
			return nil, err
		}
		d := e.view(donor)
		if d.Pid == 0 {
			return nil, model.Errorf(model.Conflict, "cannot join network namespace of a non running container: container %s is %s",
				d.Name, d.Status)
		}
		out[specs.NetworkNamespace] = fmt.Sprintf("/proc/%d/ns/net", d.Pid)
	}
	if mode := s.Host.PidMode; mode.IsContainer() {
		d, err := e.runningDonor(mode.Container())
		if err != nil {
			return nil, model.Wrap(model.Internal, err, "failed to join PID namespace")
		}
		out[specs.PIDNamespace] = fmt.Sprintf("/proc/%d/ns/pid", d.Pid)
	}
	if mode := s.Host.IpcMode; mode.IsContainer() {
		d, err := e.runningDonor(mode.Container())
		if err != nil {
			return nil, model.Wrap(model.Internal, err, "failed to join IPC namespace")
		}
		out[specs.IPCNamespace] = fmt.Sprintf("/proc/%d/ns/ipc", d.Pid)
	}
	return out, nil
}

func (e *Engine) runningDonor(ref string) (saved, error) {
	c, err := e.find(ref)
	if err != nil {
		return saved{}, err
	}
	d := e.view(c)
	if d.Pid == 0 {
		return saved{}, model.Errorf(model.Conflict, "container %s is not running", d.ID)
	}
	return d, nil
}

func (e *Engine) shmDir(id string) string { return filepath.Join(e.stateDir(shmDir), id) }

// shareMemory finds the /dev/shm that a container has in common with others, and mounts it if it is the first
// of them.
func (e *Engine) shareMemory(s *saved, undo *undoList) error {
	s.Shm = ""
	mode := s.Host.IpcMode
	switch {
	case mode.IsContainer():
		d, err := e.runningDonor(mode.Container())
		if err != nil {
			return model.Wrap(model.Internal, err, "failed to join IPC namespace")
		}
		if d.Host.IpcMode.IsHost() {
			d.Shm = shmPath
		}
		if _, err := os.Stat(d.Shm); err != nil { // it shares none, or that of another one, which has ended
			return model.Errorf(model.Invalid,
				"failed to join IPC namespace: container %s: non-shareable IPC (hint: use IpcMode:shareable for the donor container)", d.ID)
		}
		s.Shm = d.Shm
	case mode.IsShareable() && !slices.ContainsFunc(s.Mounts, func(m volumes.Mount) bool { return m.Destination == shmPath }):
		if err := e.dropShm(s.ID); err != nil { // left by a run whose cleanup failed
			return err
		}
		undo.add(func(context.Context) error { return e.dropShm(s.ID) })
		s.Shm = e.shmDir(s.ID)
		if err := os.MkdirAll(s.Shm, 0o700); err != nil {
			return fmt.Errorf("make directory for shared memory: %w", err)
		}
		options := fmt.Sprintf("mode=1777,size=%d,uid=%d,gid=%d", s.Host.ShmSize, s.UserNS.UID, s.UserNS.GID)
		if err := unix.Mount("shm", s.Shm, "tmpfs", unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV,
			label.FormatMountLabel(options, s.MountLabel)); err != nil {
			return fmt.Errorf("mount shared memory: %w", err)
		}
	}
	return nil
}

// dropShm removes the /dev/shm that a container shared. Others that use it keep it.
func (e *Engine) dropShm(id string) error {
	dir := e.shmDir(id)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmount shared memory: %w", err)
	}
	if err := os.Remove(dir); err != nil {
		return fmt.Errorf("remove directory of shared memory: %w", err)
	}
	return nil
}
