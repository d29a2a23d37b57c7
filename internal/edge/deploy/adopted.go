package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file keeps what `skep import --project` has decided about a service, which the files do not say: the host that it
// ran on, and the image that it ran.

// Adoption makes a deployment the first one of a Compose project that ran on a node's host.
type Adoption struct {
	NodeID string
	// IsFirst is set if the stack has no services yet. Its files then replace any that it remembers.
	IsFirst bool
	// Aliases are the names of the containers that are to resolve.
	Aliases []*skepv1.ImportedAlias
	// Digests are those under which registries have had the images that the containers ran, by the key of the service.
	Digests map[string][]string
	// PinVolumes constrains services that have volumes to the node, because the swarm does not know yet where those are.
	PinVolumes bool
	// Socket is the path of the node's socket, which replaces that of Docker.
	Socket string
	// Running has the keys of the services whose containers run.
	Running map[string]bool
}

func setLabel(spec *swarm.ServiceSpec, key, value string) {
	spec.Labels = maps.Clone(spec.Labels)
	spec.Labels[key] = value
}

func (s *readyService) labelBefore(key string) string {
	if s.before == nil {
		return ""
	}
	return s.before.Spec.Labels[key]
}

// keepAdoption labels a service that is or was adopted.
func (p *Deployment) keepAdoption(s compose.Service, ready *readyService) {
	node, adopts := ready.labelBefore(labels.Adopted), p.o.Adopt != nil && ready.before == nil
	if adopts {
		node = p.o.Adopt.NodeID
		setLabel(&ready.spec, labels.AdoptedImage, cmp.Or(strings.Join(p.o.Adopt.Digests[s.Key], ","), noDigest))
	} else if ready.before == nil { // it was idle or removed
		node = p.imported.GetNodes()[s.Key]
	}
	if node == "" {
		return
	}
	setLabel(&ready.spec, labels.Adopted, node)
}

// checkAdoptedName refuses a new stack that is an adopted one under another name, because both would write to the same
// directories. That happens if Compose was given a project name, and the deployment is not.
func (p *Deployment) checkAdoptedName(ctx context.Context) error {
	writes := func(spec swarm.ServiceSpec) (paths []string) {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, new(swarm.ContainerSpec)).Mounts {
			if m.Type == mount.TypeBind && !m.ReadOnly && strings.HasPrefix(m.Source, p.stack.Dir+"/") {
				paths = append(paths, m.Source)
			}
		}
		return paths
	}
	if p.o.Adopt != nil || !slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return len(writes(s.Spec)) > 0 }) {
		return nil
	}
	adopted, err := p.docker.ServiceList(ctx, client.ServiceListOptions{Filters: client.Filters{}.Add("label", labels.Adopted)})
	if err != nil {
		return fmt.Errorf("list the adopted services: %w", err)
	}
	for _, other := range adopted.Items {
		stack := other.Spec.Labels[stackname.Label]
		for _, s := range p.stack.Services {
			for _, path := range writes(s.Spec) {
				if other.Spec.Name == stack+"_"+s.Key && slices.Contains(writes(other.Spec), path) {
					return fmt.Errorf("service %s would write to %s, as %s does: these files belong to stack %s, so add --name %[4]s",
						s.Spec.Name, path, other.Spec.Name, stack)
				}
			}
		}
	}
	return nil
}
