package projectfiles

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/containeropt"
	"github.com/skep-dev/skep/internal/core/hostpath"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// Apply rewrites the stack of the plan. Its Binds are then those that remain. Call it once, after the other methods.
func (p *Plan) Apply() {
	for _, key := range slices.Sorted(maps.Keys(p.objects)) {
		p.declare(p.objects[key])
	}
	p.stack.Binds = slices.DeleteFunc(p.stack.Binds, func(b compose.Bind) bool { return b.Relative })
	for _, service := range p.stack.Services {
		service.Spec.Labels[volumespec.FilesLabel] = volumespec.FilesCopy
		c := service.Spec.TaskTemplate.ContainerSpec
		targets := targetsOf(c)
		for _, s := range p.sources {
			for _, b := range s.binds {
				if b.Service == service.Key {
					p.replace(c, s, b, targets, sharesDirectories(service.Spec))
				}
			}
		}
		// The order is that of a compose file which declares the same objects, such as the one that the web UI shows.
		slices.SortStableFunc(c.Mounts, func(a, b mount.Mount) int { return strings.Compare(a.Target, b.Target) })
		compose.SortReferences(c)
		p.dropRelabeling(service)
	}
}

// sharesDirectories reports whether a service has several replicas, which under Compose all see the same directories.
// One that may start without its data does not need that.
func sharesDirectories(spec swarm.ServiceSpec) bool {
	mode := spec.Mode.Replicated
	hasReplicas := mode != nil && mode.Replicas != nil && *mode.Replicas > 1
	return hasReplicas && spec.Labels[volumespec.StayLabel] != "false"
}

func (p *Plan) declare(o object) {
	if o.secret {
		p.stack.Secrets = append(p.stack.Secrets,
			compose.Secret{Spec: swarm.SecretSpec{Annotations: p.annotations(o), Data: o.data}, External: o.stored})
		return
	}
	spec := swarm.ConfigSpec{Annotations: p.annotations(o), Data: o.data}
	if len(o.data) == 0 { // a config cannot be empty, but the result of a template can
		spec.Data, spec.Templating = []byte(`{{""}}`), &swarm.Driver{Name: "golang"}
	}
	p.stack.Configs = append(p.stack.Configs, compose.Config{Spec: spec})
}

// targetsOf returns the paths at which a container has a mount, a config or a secret.
func targetsOf(c *swarm.ContainerSpec) (list []string) {
	for _, m := range c.Mounts {
		list = append(list, m.Target)
	}
	for _, r := range c.Configs {
		list = append(list, path.Join("/", r.File.Name))
	}
	for _, r := range c.Secrets {
		if path.IsAbs(r.File.Name) {
			list = append(list, r.File.Name)
		} else {
			list = append(list, path.Join("/run/secrets", r.File.Name))
		}
	}
	return list
}

// replace converts one bind mount. targets are those that the compose files give the container. A resulting volume is
// labeled as shared if shared is set.
func (p *Plan) replace(c *swarm.ContainerSpec, s *source, b compose.Bind, targets []string, shared bool) {
	i := slices.IndexFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeBind && m.Target == b.Target })
	switch s.kind {
	case asBind:
		c.Mounts[i].Source, b.Source = s.hostPath, s.hostPath
		p.stack.Binds = append(p.stack.Binds, b)
	case asVolume, asSubpath:
		name := Name(p.stack.Name, s.top)
		options := &mount.VolumeOptions{
			Subpath: below(s.top, s.path), Labels: map[string]string{stackname.Label: p.stack.Name, volumespec.FilesLabel: volumespec.FilesCopy},
		}
		if shared {
			options.Labels[volumespec.CopiesLabel] = volumespec.CopiesShared
		}
		c.Mounts[i] = mount.Mount{Type: mount.TypeVolume, Source: name, Target: b.Target, ReadOnly: b.ReadOnly, VolumeOptions: options}
		for n, part := range p.seeds[name] {
			target := fmt.Sprintf("%s/%s/%02d", volumespec.SeedDir, name, n+1)
			if p.state.spareSeed(name) {
				target += spareSuffix
			}
			if !slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r.SecretName == part }) {
				refer(c, object{name: part, secret: true}, target, 0o400)
			}
		}
	case asCopies:
		c.Mounts = slices.Delete(c.Mounts, i, i+1)
		p.mountCopies(c, s, b.Target, targets)
	}
}

// mountCopies mounts the files of a source at dir, except where another mount of the container covers them.
func (p *Plan) mountCopies(c *swarm.ContainerSpec, s *source, dir string, targets []string) {
	if !s.local.isFile() {
		c.Mounts = append(c.Mounts, emptyDirectory(dir)) // it hides the image's files, as a bind mount does
	}
	for i, e := range s.local {
		target := path.Join(dir, below(s.path, e.path))
		covered := slices.ContainsFunc(targets, func(other string) bool { return !hostpath.Within(other, dir) && hostpath.Within(other, target) })
		hasEntries := i+1 < len(s.local) && hostpath.Within(e.path, s.local[i+1].path)
		switch {
		case covered, e.dir && (i == 0 || hasEntries):
		case e.dir:
			c.Mounts = append(c.Mounts, emptyDirectory(target))
		case e.executable:
			refer(c, p.copyOf(e), target, 0o555)
		default:
			refer(c, p.copyOf(e), target, 0o444)
		}
	}
}

func emptyDirectory(target string) mount.Mount {
	return mount.Mount{Type: mount.TypeTmpfs, Target: target, ReadOnly: true, TmpfsOptions: &mount.TmpfsOptions{Mode: 0o755}}
}

// refer gives a container a config or secret.
func refer(c *swarm.ContainerSpec, o object, target string, mode os.FileMode) {
	file := swarm.SecretReferenceFileTarget{Name: target, UID: "0", GID: "0", Mode: mode}
	if o.secret {
		c.Secrets = append(c.Secrets, &swarm.SecretReference{SecretName: o.name, File: &file})
	} else {
		c.Configs = append(c.Configs, &swarm.ConfigReference{ConfigName: o.name, File: new(swarm.ConfigReferenceFileTarget(file))})
	}
}

// dropRelabeling removes the SELinux options of the mounts that are no longer bind mounts.
func (p *Plan) dropRelabeling(service compose.Service) {
	labels := service.Spec.Labels
	modes, err := containeropt.ReadRelabel(labels[containeropt.RelabelLabel])
	if err != nil {
		return // the swarm refuses the label
	}
	var kept []string
	for _, b := range p.stack.Binds {
		if mode := modes[path.Clean(b.Target)]; b.Service == service.Key && mode != "" {
			kept = append(kept, b.Target+":"+mode)
		}
	}
	slices.Sort(kept)
	if len(kept) == 0 {
		delete(labels, containeropt.RelabelLabel)
	} else if len(kept) < len(modes) {
		labels[containeropt.RelabelLabel] = containeropt.OptionList(kept)
	}
}
