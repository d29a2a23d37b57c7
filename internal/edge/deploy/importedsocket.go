package deploy

import (
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// keepImportedSockets mounts Skep's socket instead of Docker's in the services for which `skep import` has done so.
func (p *Deployment) keepImportedSockets(deployed []swarm.Service) {
	for i := range p.stack.Services {
		s := &p.stack.Services[i]
		at := slices.IndexFunc(deployed, func(d swarm.Service) bool { return d.Spec.Name == s.Spec.Name })
		if p.o.Adopt != nil && bindsSource(s.Spec, hostpath.IsDockerSocket) {
			p.mountSocket(s, p.o.Adopt.Socket)
		}
		if at < 0 || !bindsSource(s.Spec, hostpath.IsDockerSocket) {
			continue
		}
		have := deployed[at].Spec
		socket := have.Labels[labels.ImportSocket]
		switch {
		case bindsSource(have, func(source string) bool { return source == socket }): // the label alone grants no mount
			p.mountSocket(s, socket)
		case p.leavesOut(*s), bindsSource(have, hostpath.IsDockerSocket):
		case bindsSource(have, func(source string) bool { return path.Base(source) == "skep.sock" }): // 1.0.0 set no label
			p.warn(warning.HostPath, fmt.Sprintf("warning: service %s gets docker.sock instead of Skep's socket, and talks to Docker Engine "+
				"where that is installed: to keep Skep's, write its path in the files", s.Spec.Name))
		}
	}
}

// mountSocket replaces Docker's socket in the mounts of a service.
func (p *Deployment) mountSocket(s *compose.Service, socket string) {
	container := *s.Spec.TaskTemplate.ContainerSpec
	container.Mounts = slices.Clone(container.Mounts)
	for i, m := range container.Mounts {
		if m.Type == mount.TypeBind && hostpath.IsDockerSocket(m.Source) {
			container.Mounts[i].Source = socket
		}
	}
	for i, b := range p.stack.Binds {
		if b.Service == s.Key && hostpath.IsDockerSocket(b.Source) {
			p.stack.Binds[i].Source = socket
		}
	}
	all := map[string]string{}
	maps.Copy(all, s.Spec.Labels)
	all[labels.ImportSocket] = socket
	s.Spec.TaskTemplate.ContainerSpec, s.Spec.Labels = &container, all
}

// bindsSource reports whether a service has a bind mount whose source matches.
func bindsSource(spec swarm.ServiceSpec, matches func(source string) bool) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeBind && matches(m.Source) })
}
