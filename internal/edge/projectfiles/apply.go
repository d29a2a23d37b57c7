package projectfiles

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// Apply rewrites the stack of the plan. Its Binds are then those that remain. Call it once, after Conversions.
func (p *Plan) Apply() {
	for _, key := range slices.Sorted(maps.Keys(p.objects)) {
		p.declare(p.objects[key])
	}
	p.stack.Binds = slices.DeleteFunc(p.stack.Binds, func(b compose.Bind) bool { return b.Relative })
	for _, service := range p.stack.Services {
		service.Spec.Labels[volumespec.FilesLabel] = volumespec.FilesCopy
		c := service.Spec.TaskTemplate.ContainerSpec
		for _, s := range p.sources {
			for _, b := range s.binds {
				if b.Service == service.Key {
					p.replace(c, s, b, sharesDirectories(service.Spec))
				}
			}
		}
		// The order is that of a compose file which declares the same objects, such as the one that the web UI shows.
		compose.SortMounts(c.Mounts)
		compose.SortReferences(c)
		dropRelabeling(p.stack, service)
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
	data, templating := o.data, (*swarm.Driver)(nil)
	if len(data) == 0 && !o.stored { // an object cannot be empty, but the result of a template can
		data, templating = []byte(`{{""}}`), &swarm.Driver{Name: "golang"}
	}
	if o.secret {
		spec := swarm.SecretSpec{Annotations: p.annotations(o), Data: data, Templating: templating}
		p.stack.Secrets = append(p.stack.Secrets, compose.Secret{Spec: spec, External: o.stored})
	} else {
		spec := swarm.ConfigSpec{Annotations: p.annotations(o), Data: data, Templating: templating}
		p.stack.Configs = append(p.stack.Configs, compose.Config{Spec: spec, External: o.stored})
	}
}

// targetsOf returns the paths at which a container has a mount, a config or a secret.
func targetsOf(c *swarm.ContainerSpec) (list []string) {
	for _, m := range c.Mounts {
		list = append(list, m.Target)
	}
	for _, r := range c.Configs {
		if r.File != nil { // a credential spec has none
			list = append(list, path.Join("/", r.File.Name))
		}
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

// replace converts one bind mount. A resulting volume is labeled as shared if shared is set.
func (p *Plan) replace(c *swarm.ContainerSpec, s *source, b compose.Bind, shared bool) {
	i := slices.IndexFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeBind && m.Target == b.Target })
	if i < 0 { // nest has added it
		i, c.Mounts = len(c.Mounts), append(c.Mounts, mount.Mount{Type: mount.TypeBind, Target: b.Target, ReadOnly: b.ReadOnly})
	}
	switch s.kind {
	case asBind:
		c.Mounts[i].Source, b.Source = s.hostPath, s.hostPath
		p.stack.Binds = append(p.stack.Binds, b)
	case asVolume, asSubpath:
		name := p.volumeOf(s.top)
		options := &mount.VolumeOptions{
			Subpath: p.inVolume(s.top, s.path),
			Labels:  map[string]string{stackname.Label: p.stack.Name, volumespec.FilesLabel: volumespec.FilesCopy},
		}
		if shared {
			options.Labels[volumespec.CopiesLabel] = volumespec.CopiesShared
		}
		c.Mounts[i] = mount.Mount{Type: mount.TypeVolume, Source: name, Target: b.Target, ReadOnly: b.ReadOnly, VolumeOptions: options}
		for n, part := range p.seeds[s.top].parts {
			if !slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r.SecretName == part.name }) {
				refer(c, part, p.seeds[s.top].targets[n], attributes{mode: 0o400})
			}
		}
	case asScratch:
		c.Mounts = slices.Delete(c.Mounts, i, i+1)
		for n, part := range s.parts {
			refer(c, part, scratchTarget(b.Target, n), attributes{mode: 0o400})
		}
	case asCopies:
		c.Mounts = slices.Delete(c.Mounts, i, i+1)
		p.mountCopies(c, s, b)
	}
}

// scratchTarget returns the target of a part of the scratch path at dir.
func scratchTarget(dir string, n int) string {
	return path.Join(volumespec.ScratchDir, dir, fmt.Sprintf("%02d", n+1))
}

// mountCopies mounts the files of a source, except where another mount of the container covers them.
func (p *Plan) mountCopies(c *swarm.ContainerSpec, s *source, b compose.Bind) {
	if !s.local.isFile() {
		c.Mounts = append(c.Mounts, emptyDirectory(b.Target)) // it hides the image's files, as a bind mount does
	}
	for i, e := range s.local {
		hasEntries := i+1 < len(s.local) && hostpath.Within(e.path, s.local[i+1].path) || slices.ContainsFunc(p.within(e.path), p.isNested)
		switch target := targetOf(b, e.path); {
		case !p.shows(b, e.path), e.dir && (i == 0 || hasEntries):
		case e.dir:
			c.Mounts = append(c.Mounts, emptyDirectory(target))
		default:
			refer(c, p.copyOf(e), target, p.withStated(e, attributes{mode: e.plain().mode & 0o555}))
		}
	}
}

func emptyDirectory(target string) mount.Mount {
	return mount.Mount{Type: mount.TypeTmpfs, Target: target, ReadOnly: true, TmpfsOptions: &mount.TmpfsOptions{Mode: 0o755}}
}

// refer gives a container a config or secret.
func refer(c *swarm.ContainerSpec, o object, target string, a attributes) {
	orRoot := func(id *uint32) string { return fmt.Sprint(*cmp.Or(id, new(uint32))) }
	file := swarm.SecretReferenceFileTarget{Name: target, UID: orRoot(a.uid), GID: orRoot(a.gid), Mode: os.FileMode(a.mode)}
	if o.secret {
		c.Secrets = append(c.Secrets, &swarm.SecretReference{SecretName: o.name, File: &file})
	} else {
		c.Configs = append(c.Configs, &swarm.ConfigReference{ConfigName: o.name, File: new(swarm.ConfigReferenceFileTarget(file))})
	}
}

// dropRelabeling removes the SELinux options of the mounts that are no longer bind mounts.
func dropRelabeling(stack *compose.Stack, service compose.Service) {
	labels := service.Spec.Labels
	modes, err := containeropt.ReadRelabel(labels[containeropt.RelabelLabel])
	if err != nil {
		return // the swarm refuses the label
	}
	var kept []string
	for _, b := range stack.Binds {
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
