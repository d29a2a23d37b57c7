package ocispec

import (
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/task/startable"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// initPath is where a container sees its init program.
const initPath = "/sbin/docker-init"

// New returns the specification of a container. Users are looked up in rootfs, its root file
// system.
func New(c *Container, m *Machine, rootfs fs.FS) (*specs.Spec, error) {
	sec, err := readSecurity(c.Host, m)
	if err != nil {
		return nil, err
	}
	p, err := newProcess(c, m, sec, rootfs, c.Config.User)
	if err != nil {
		return nil, err
	}
	p.Args, p.Env, p.User.Umask = docker.Argv(c.Config), environment(c, c.Config.Tty), c.Host.Umask
	p.Terminal = c.Config.Tty
	if size := c.Host.ConsoleSize; p.Terminal && size != [2]uint{} {
		p.ConsoleSize = &specs.Box{Height: size[0], Width: size[1]}
	}
	if err := checkKernelSettings(c.Host); err != nil {
		return nil, err
	}
	spec := &specs.Spec{
		Version:     Version,
		Hostname:    c.Config.Hostname,
		Domainname:  c.Config.Domainname,
		Root:        &specs.Root{Path: "rootfs", Readonly: c.Host.ReadonlyRootfs},
		Process:     p,
		Mounts:      mounts(c, sec.writesCgroups(c.Host)),
		Annotations: maps.Clone(c.Host.Annotations),
		Linux: &specs.Linux{
			CgroupsPath:       CgroupPath(c, m),
			Namespaces:        namespaces(c, m),
			Resources:         Resources(c.Host.Resources, m),
			MountLabel:        c.MountLabel,
			Sysctl:            sysctls(c),
			RootfsPropagation: rootPropagation(c.Mounts),
		},
	}
	spec.Linux.UIDMappings, spec.Linux.GIDMappings = c.UserNS.OCI()
	if c.Host.UTSMode.IsHost() {
		spec.Hostname, spec.Domainname = "", ""
	}
	if wantsInit(c.Host, m) {
		p.Args = append([]string{initPath, "--"}, p.Args...)
		spec.Mounts = append(spec.Mounts, specs.Mount{
			Destination: initPath, Type: "bind", Source: m.InitProgram, Options: []string{"bind", "ro"},
		})
	}
	if err := addDevices(spec, c.Host, m); err != nil {
		return nil, err
	}
	if !c.Host.Privileged {
		sec.hidePaths(spec, c.Host, m)
	}
	spec.Linux.Seccomp, err = sec.filter(c.Host, p.Capabilities.Bounding, m)
	return spec, err
}

func wantsInit(host *container.HostConfig, m *Machine) bool {
	if host.Init != nil {
		return *host.Init
	}
	return m.Init
}

// CgroupPath returns where a container's cgroup is in each hierarchy.
func CgroupPath(c *Container, m *Machine) string {
	parent := m.CgroupParent
	if c.Host.CgroupParent != "" {
		parent = "/" + strings.Trim(c.Host.CgroupParent, "/")
	}
	return filepath.Join(parent, c.ID)
}

// namespaces are those that the container does not share with the machine.
func namespaces(c *Container, m *Machine) []specs.LinuxNamespace {
	host := c.Host
	var out []specs.LinuxNamespace
	for _, n := range []struct {
		kind   specs.LinuxNamespaceType
		shared bool
	}{
		{specs.MountNamespace, false},
		{specs.NetworkNamespace, host.NetworkMode.IsHost()},
		{specs.PIDNamespace, host.PidMode.IsHost()},
		{specs.IPCNamespace, host.IpcMode.IsHost()},
		{specs.UTSNamespace, host.UTSMode.IsHost()},
		{specs.CgroupNamespace, !host.CgroupnsMode.IsPrivate() && (!host.CgroupnsMode.IsEmpty() || m.CgroupV1)},
	} {
		if !n.shared {
			out = append(out, specs.LinuxNamespace{Type: n.kind, Path: c.Join[n.kind]})
		}
	}
	return out
}

// checkKernelSettings refuses the sysctls and ulimits that no container can have.
func checkKernelSettings(host *container.HostConfig) error {
	for key := range host.Sysctls {
		if err := startable.CheckSysctl(key, host.NetworkMode.IsHost(), host.IpcMode.IsHost()); err != nil {
			return err
		}
	}
	for _, u := range host.Ulimits {
		if err := startable.CheckUlimit(u.Name, u.Soft, u.Hard); err != nil {
			return err
		}
	}
	return nil
}

// sysctls are the container's own and, where it has a network of its own, Docker's defaults.
func sysctls(c *Container) map[string]string {
	host := c.Host
	if host.NetworkMode.IsHost() || host.NetworkMode.IsContainer() {
		return maps.Clone(host.Sysctls)
	}
	out := map[string]string{"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 2147483647"}
	if !c.UserNS.IsZero() { // the kernel rejects groups without a mapping
		out["net.ipv4.ping_group_range"] = fmt.Sprint("0 ", c.UserNS.Size-1)
	}
	maps.Copy(out, host.Sysctls)
	return out
}
