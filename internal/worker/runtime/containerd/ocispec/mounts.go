package ocispec

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// mounts puts together the file systems that every container has and those that it asked for.
func mounts(c *Container, writableCgroups bool) []specs.Mount {
	own := slices.Clone(c.Mounts)
	taken := func(target string) bool {
		return slices.ContainsFunc(own, func(m specs.Mount) bool { return m.Destination == target })
	}
	for _, source := range c.Etc {
		target := filepath.Join("/etc", filepath.Base(source))
		if taken(target) {
			continue
		}
		options := []string{"rbind", "rprivate"}
		if c.Host.ReadonlyRootfs {
			options = append(options, "ro")
		}
		own = append(own, specs.Mount{Destination: target, Type: "bind", Source: source, Options: options})
	}
	kernel := slices.DeleteFunc(kernelMounts(c, writableCgroups), func(m specs.Mount) bool {
		return taken(m.Destination) || strings.HasPrefix(m.Destination, "/dev/") && taken("/dev")
	})
	return append(kernel, own...)
}

// kernelMounts are the file systems of the kernel that programs expect.
func kernelMounts(c *Container, writableCgroups bool) []specs.Mount {
	host := c.Host
	cgroup := []string{"nosuid", "noexec", "nodev", "relatime"}
	sys := []string{"nosuid", "noexec", "nodev"}
	if !writableCgroups {
		cgroup = append(cgroup, "ro")
	}
	if !host.Privileged {
		sys = append(sys, "ro")
	}
	sysfs := specs.Mount{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: sys}
	if host.NetworkMode.IsHost() { // sysfs cannot be mounted without a network namespace of one's own
		// Private, because the mounts that mask paths below it would otherwise propagate to the host from a shared root.
		sysfs = specs.Mount{Destination: "/sys", Type: "bind", Source: "/sys", Options: append([]string{"rbind", "rprivate"}, sys...)}
	}
	out := []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
		{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "strictatime", "mode=755", "size=65536k"}},
		{
			Destination: "/dev/pts", Type: "devpts", Source: "devpts",
			Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"},
		},
		sysfs,
		{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: cgroup},
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: []string{"nosuid", "noexec", "nodev"}},
	}
	switch {
	case host.IpcMode.IsNone():
		return out
	case host.IpcMode.IsHost():
		return append(out, sharedMemory("/dev/shm"))
	case c.Shm != "":
		return append(out, sharedMemory(c.Shm))
	}
	return append(out, specs.Mount{
		Destination: "/dev/shm", Type: "tmpfs", Source: "shm",
		Options: []string{"nosuid", "noexec", "nodev", "mode=1777", "size=" + strconv.FormatInt(host.ShmSize, 10)},
	})
}

func sharedMemory(source string) specs.Mount {
	return specs.Mount{Destination: "/dev/shm", Type: "bind", Source: source, Options: []string{"rbind", "rprivate"}}
}

// rootPropagation is what the root mount must be for the mounts to propagate as asked.
func rootPropagation(mounts []specs.Mount) string {
	out := ""
	for _, m := range mounts {
		for _, o := range m.Options {
			switch o {
			case "shared", "rshared":
				return "rshared"
			case "slave", "rslave":
				out = "rslave"
			}
		}
	}
	return out
}
