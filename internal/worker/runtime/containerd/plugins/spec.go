package plugins

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// spec returns the OCI specification of a plugin. As with Docker, it runs as root, without a seccomp or AppArmor profile.
func (m *Manager) spec(r *record) (*specs.Spec, error) {
	c := r.Config
	switch {
	case len(c.Entrypoint)+len(r.Settings.Args) == 0:
		return nil, model.Errorf(model.Invalid, "its configuration has no entrypoint")
	case !filepath.IsLocal(c.Interface.Socket):
		return nil, model.Errorf(model.Invalid, "interface.socket in its configuration is %q, which is not a file name", c.Interface.Socket)
	}
	machine, err := m.cfg.Machine()
	if err != nil {
		return nil, err
	}
	host := &container.HostConfig{
		CapAdd: c.Linux.Capabilities, ShmSize: 64 << 20, Init: new(false),
		SecurityOpt: []string{"seccomp=" + ocispec.Unconfined, "apparmor=" + ocispec.Unconfined, "no-new-privileges=false"},
	}
	if c.Network.Type == "host" {
		host.NetworkMode = "host"
	}
	if c.IpcHost {
		host.IpcMode = container.IPCModeHost
	}
	if c.PidHost {
		host.PidMode = "host"
	}
	if c.Linux.AllowAllDevices {
		host.DeviceCgroupRules = []string{"a *:* rwm"}
	}
	for _, d := range r.Settings.Devices {
		if d.Path != nil && *d.Path != "" {
			host.Devices = append(host.Devices, container.DeviceMapping{PathOnHost: *d.Path})
		}
	}
	mounts, err := m.mounts(r)
	if err != nil {
		return nil, err
	}
	hostname, _ := os.Hostname() // a plugin works without one
	return ocispec.New(&ocispec.Container{
		ID: "plugin-" + r.ID, Host: host, Mounts: mounts,
		Config: &container.Config{Hostname: hostname, Entrypoint: c.Entrypoint, Cmd: r.Settings.Args, Env: r.Settings.Env, WorkingDir: c.WorkDir},
	}, machine, os.DirFS(m.bundle(r))) // which has no passwd file: links in the plugin's own would resolve on the host
}

// mounts returns the mounts of a plugin, outer ones first.
func (m *Manager) mounts(r *record) ([]specs.Mount, error) {
	bind := func(source, target string, options ...string) specs.Mount {
		return specs.Mount{Type: "bind", Source: source, Destination: target, Options: append([]string{"rbind"}, options...)}
	}
	var all []specs.Mount
	if r.Config.Network.Type == "host" {
		for _, file := range []string{"/etc/hosts", "/etc/resolv.conf"} {
			if _, err := os.Stat(file); err == nil {
				all = append(all, bind(file, file, "ro", "rprivate"))
			}
		}
	}
	for _, declared := range r.Settings.Mounts {
		one := specs.Mount{
			Type: cmp.Or(declared.Type, "bind"), Destination: filepath.Join("/", declared.Destination), Options: slices.Clone(declared.Options),
		}
		if declared.Source != nil {
			one.Source = *declared.Source
		}
		if one.Type == "bind" && one.Source == "" {
			return nil, model.Errorf(model.Invalid, "its mount at %s has no source: run `docker plugin set %s %s.source=PATH`",
				one.Destination, r.Name, declared.Name)
		}
		if !slices.ContainsFunc(one.Options, func(o string) bool { return slices.Contains(mount.Propagations, mount.Propagation(o)) }) {
			one.Options = append(one.Options, "rslave") // else the runtime's own mounts below it would reach the host
		}
		all = append(all, one)
	}
	all = append(all, bind(m.socketDir(r), "/run/docker/plugins", "rprivate"))
	if p := m.endpoint(r); p.PropagatedDir != "" {
		all = slices.DeleteFunc(all, func(one specs.Mount) bool { return one.Destination == p.PropagatedMount })
		all = append(all, bind(p.PropagatedDir, p.PropagatedMount, "rshared"))
	}
	slices.SortStableFunc(all, func(a, b specs.Mount) int {
		return strings.Count(a.Destination, "/") - strings.Count(b.Destination, "/")
	})
	return all, nil
}
