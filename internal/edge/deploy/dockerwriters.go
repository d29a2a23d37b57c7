package deploy

import (
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/warning"
)

// warnOfDockerWriters warns of the bind mounts that a container of Docker Engine can write to. It must follow the
// conversion of bind mounts.
func (p *Deployment) warnOfDockerWriters(found hostPaths) {
	if p.o.Adopt != nil { // it stops these containers first
		return
	}
	for _, s := range p.stack.Services {
		if p.leavesOut(s) || s.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}
		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if nodes := found.dockerWrites[m.Source]; m.Type == mount.TypeBind && len(nodes) > 0 {
				p.warn(warning.DockerWriter, fmt.Sprintf("warning: service %s mounts %s, which a running container of Docker Engine on %s "+
					"can write to: two writers can corrupt the data, so stop that container and turn off its restart policy",
					s.Spec.Name, m.Source, strings.Join(nodes, ", ")))
			}
		}
	}
}
