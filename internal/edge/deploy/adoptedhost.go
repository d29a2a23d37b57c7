package deploy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// keepHost constrains an adopted service to the node on whose host it ran, while it needs that host.
func (p *Deployment) keepHost(ready *readyService, node string) {
	placement := *cmp.Or(ready.spec.TaskTemplate.Placement, new(swarm.Placement))
	hasVolume := slices.ContainsFunc(ready.spec.TaskTemplate.ContainerSpec.Mounts, isNamedVolume)
	pinsVolume := p.o.Adopt != nil && p.o.Adopt.PinVolumes && hasVolume
	if needsHost(ready.spec) && !slices.ContainsFunc(placement.Constraints, namesNode) || pinsVolume {
		placement.Constraints = append(slices.Clone(placement.Constraints), "node.id=="+node)
		ready.spec.TaskTemplate.Placement = &placement
	}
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
