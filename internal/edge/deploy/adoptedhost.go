package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
)

// keepHost constrains an adopted service to the node in its label, while it needs that host. It must follow keepAdoption.
//
// A constraint on a removed node stays, or the service could start where its files are missing or outdated. It is never
// added.
func (p *Deployment) keepHost(ctx context.Context, key string, ready *readyService) error {
	node := ready.spec.Labels[adoptedspec.Label]
	if node == "" {
		return nil
	}
	placement := *cmp.Or(ready.spec.TaskTemplate.Placement, new(swarm.Placement))
	hasVolume := slices.ContainsFunc(ready.spec.TaskTemplate.ContainerSpec.Mounts, isNamedVolume)
	wasIdle := ready.before == nil && slices.Contains(p.imported.GetIdleServices(), key) // no task has shown where its volumes are
	pinsVolume := hasVolume && (wasIdle || p.o.Adopt != nil && p.o.Adopt.PinVolumes)
	pinsHost := needsHost(ready.spec) && !slices.ContainsFunc(placement.Constraints, namesNode)
	if !pinsHost && !pinsVolume {
		return nil
	}
	if ready.before == nil || pinnedNode(ready.before.Spec) != node {
		if exists, err := hasNode(ctx, p.docker, node); !exists {
			return err
		}
	}
	placement.Constraints = append(slices.Clone(placement.Constraints), adoptedspec.Constraint(node))
	ready.spec.TaskTemplate.Placement = &placement
	return nil
}

// pinnedNode returns the ID of the node on which an adopted service is kept, or "".
func pinnedNode(spec swarm.ServiceSpec) string {
	return adoptedspec.NodeOf(spec.Labels, cmp.Or(spec.TaskTemplate.Placement, new(swarm.Placement)).Constraints)
}

func hasNode(ctx context.Context, d *client.Client, id string) (bool, error) {
	_, err := d.NodeInspect(ctx, id, client.NodeInspectOptions{})
	if err != nil && !errdefs.IsNotFound(err) {
		return false, fmt.Errorf("find node %s: %w", id, err)
	}
	return err == nil, nil
}

func namesNode(constraint string) bool {
	key, _, equals := strings.Cut(constraint, "==")
	return equals && slices.Contains([]string{"node.id", "node.hostname"}, strings.TrimSpace(key))
}

func isNamedVolume(m mount.Mount) bool { return m.Type == mount.TypeVolume && m.Source != "" }

// needsHost reports whether a service uses files, ports or the network of the host that it runs on.
func needsHost(spec swarm.ServiceSpec) bool {
	hostFiles := func(m mount.Mount) bool {
		bindsVolume := m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil && m.VolumeOptions.DriverConfig.Options["type"] == "none"
		return m.Type == mount.TypeBind && m.Source != "/etc/localtime" && m.Source != "/etc/timezone" || bindsVolume
	}
	hostNetwork := func(n swarm.NetworkAttachmentConfig) bool { return n.Target == "host" }
	hostPort := func(p swarm.PortConfig) bool { return p.PublishMode == swarm.PortConfigPublishModeHost }
	task := spec.TaskTemplate
	return slices.ContainsFunc(task.ContainerSpec.Mounts, hostFiles) || slices.ContainsFunc(task.Networks, hostNetwork) ||
		spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports, hostPort)
}
