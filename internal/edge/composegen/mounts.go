package composegen

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// mount adds the mounts of a service to its definition.
func (f *file) mount(service *mapping, mounts []mount.Mount) {
	var volumes, temporary []any
	for _, m := range mounts {
		if m.Type == mount.TypeTmpfs {
			temporary = append(temporary, tmpfs(m))
		} else {
			volumes = append(volumes, f.volume(m))
		}
	}
	service.set("volumes", volumes)
	service.set("tmpfs", temporary)
}

// volume returns an entry of a service's volumes, in the short syntax where that can express it.
func (f *file) volume(m mount.Mount) any {
	source, options := m.Source, mapping(nil)
	switch {
	case m.Type == mount.TypeVolume:
		source, options = f.namedVolume(m)
	case m.Type == mount.TypeCluster && !strings.HasPrefix(source, volumespec.GroupPrefix):
		source = f.external(&f.volumes, source)
	case m.BindOptions != nil:
		options.set("propagation", m.BindOptions.Propagation)
		if m.BindOptions.NonRecursive {
			options.set("recursive", "disabled")
		}
	case m.ImageOptions != nil:
		options.set("subpath", m.ImageOptions.Subpath)
	}
	// The short syntax reads a source of one letter as a Windows drive.
	if (m.Type == mount.TypeVolume || m.Type == mount.TypeBind) && len(options) == 0 && m.Consistency == "" && len(source) > 1 &&
		!strings.Contains(source+m.Target, ":") {
		if m.ReadOnly {
			return source + ":" + m.Target + ":ro"
		}
		return source + ":" + m.Target
	}
	var long mapping
	long.set("type", m.Type)
	long.set("source", source)
	long.set("target", m.Target)
	long.set("read_only", m.ReadOnly)
	long.set("consistency", m.Consistency)
	long.set(string(m.Type), options)
	return long
}

// namedVolume declares the volume of a mount, unless it is anonymous, and returns its key and the options of the mount.
func (f *file) namedVolume(m mount.Mount) (key string, options mapping) {
	o := cmp.Or(m.VolumeOptions, new(mount.VolumeOptions))
	options.set("nocopy", o.NoCopy)
	options.set("subpath", o.Subpath)
	if m.Source == "" || o.Labels[stackname.Label] != f.stack {
		if options.set("labels", sorted(o.Labels)); m.Source != "" {
			key = f.external(&f.volumes, m.Source)
		}
		return key, options
	}
	var settings mapping
	if d := o.DriverConfig; d != nil {
		settings.set("driver", d.Name)
		settings.set("driver_opts", sorted(d.Options))
	}
	settings.set("labels", sorted(o.Labels, stackname.Label))
	return f.declare(&f.volumes, m.Source, settings), options
}

func tmpfs(m mount.Mount) string {
	o := cmp.Or(m.TmpfsOptions, new(mount.TmpfsOptions))
	var options []string
	if m.ReadOnly {
		options = append(options, "ro")
	}
	if o.SizeBytes != 0 {
		options = append(options, "size="+size(o.SizeBytes).String())
	}
	if o.Mode != 0 {
		options = append(options, fmt.Sprintf("mode=%o", uint32(o.Mode)))
	}
	for _, option := range o.Options {
		options = append(options, strings.Join(option, "="))
	}
	return strings.TrimSuffix(m.Target+":"+strings.Join(options, ","), ":")
}

// refer adds the secrets and configs of a service to its definition.
func (f *file) refer(service *mapping, c *swarm.ContainerSpec) {
	var secrets, configs []mapping
	for _, r := range c.Secrets {
		if t := r.File; t != nil {
			secrets = append(secrets, fileReference(f.external(&f.secrets, r.SecretName), t.Name, t.UID, t.GID, t.Mode))
		}
	}
	for _, r := range c.Configs {
		if t := r.File; t != nil {
			configs = append(configs, fileReference(f.external(&f.configs, r.ConfigName), t.Name, t.UID, t.GID, t.Mode))
		}
	}
	service.set("secrets", secrets)
	service.set("configs", configs)
}

func fileReference(source, target, uid, gid string, mode os.FileMode) mapping {
	const defaultMode = 0o444
	m := mapping{{"source", source}, {"target", target}}
	if uid != "0" {
		m.set("uid", uid)
	}
	if gid != "0" {
		m.set("gid", gid)
	}
	if mode != defaultMode {
		m.put("mode", mode)
	}
	return m
}
