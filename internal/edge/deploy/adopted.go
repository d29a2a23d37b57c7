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

	"github.com/skep-dev/skep/internal/core/hostpath"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file keeps what `skep import --project` has decided about a service, which the files do not say: the host that it
// ran on, and the image that it ran.

// Adoption makes a deployment the first one of a Compose project that ran on a node's host.
type Adoption struct {
	NodeID string
	// Digests are those under which registries have had the images that the containers ran, by the key of the service.
	Digests map[string][]string
	// PinVolumes constrains services that have volumes to the node, because the swarm does not know yet where those are.
	PinVolumes bool
	// Socket is the path of the node's socket, which replaces that of Docker.
	Socket string
}

// noDigest is the value of labels.AdoptedImage for an image that has been in no registry.
const noDigest = "local"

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

// keepAdoption labels a service that is or was adopted, and keeps the name of its container, and its host while it
// needs that.
func (p *Deployment) keepAdoption(s compose.Service, ready *readyService) {
	node, adopts := ready.labelBefore(labels.Adopted), p.o.Adopt != nil && ready.before == nil
	if adopts {
		node = p.o.Adopt.NodeID
		setLabel(&ready.spec, labels.AdoptedImage, cmp.Or(strings.Join(p.o.Adopt.Digests[s.Key], ","), noDigest))
	}
	if node == "" {
		return
	}
	setLabel(&ready.spec, labels.Adopted, node)
	networks := slices.Clone(ready.spec.TaskTemplate.Networks)
	for i, n := range networks {
		if alias := ComposeName(p.stack.Name, s); alias != "" && len(n.Aliases) > 0 && !slices.Contains(n.Aliases, alias) {
			networks[i].Aliases = append(slices.Clone(n.Aliases), alias)
		}
	}
	ready.spec.TaskTemplate.Networks = networks
	placement := *cmp.Or(ready.spec.TaskTemplate.Placement, new(swarm.Placement))
	hasVolume := slices.ContainsFunc(ready.spec.TaskTemplate.ContainerSpec.Mounts, isNamedVolume)
	pinsVolume := p.o.Adopt != nil && p.o.Adopt.PinVolumes && hasVolume
	if needsHost(ready.spec) && !slices.ContainsFunc(placement.Constraints, namesNode) || pinsVolume {
		placement.Constraints = append(slices.Clone(placement.Constraints), "node.id=="+node)
		ready.spec.TaskTemplate.Placement = &placement
	}
}

// ComposeName returns the name that Compose generates for the first container of a service, or "" if the files name it.
func ComposeName(project string, s compose.Service) string {
	if s.ContainerName != "" {
		return ""
	}
	return project + "-" + s.Key + "-1"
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

// writesData reports whether a service may write files that outlive its tasks.
func writesData(spec swarm.ServiceSpec) bool {
	return slices.ContainsFunc(spec.TaskTemplate.ContainerSpec.Mounts, func(m mount.Mount) bool {
		return !m.ReadOnly && (isNamedVolume(m) || m.Type == mount.TypeBind && hostpath.MayHoldData(m.Source))
	})
}

// pinAdopted is pin for a service that may still have the image with which it was adopted. Compose does not look for newer
// images, so the tag of a database may mean another major version by now.
func (p *Deployment) pinAdopted(ctx context.Context, s *readyService) error {
	digests := s.labelBefore(labels.AdoptedImage)
	if digests == "" {
		return p.pin(ctx, s)
	}
	if !p.keepsAdoptedImage(ctx, s, strings.Split(digests, ",")) {
		if err := p.pin(ctx, s); err != nil {
			return err
		}
	}
	if s.spec.TaskTemplate.ContainerSpec.Image == s.before.Spec.TaskTemplate.ContainerSpec.Image {
		setLabel(&s.spec, labels.AdoptedImage, digests)
	}
	return nil
}

// keepsAdoptedImage gives a service its current image if that is what its tag means, or if it writes data. digests are
// those that the image has had in registries, since its copy has another.
func (p *Deployment) keepsAdoptedImage(ctx context.Context, s *readyService, digests []string) bool {
	image := WithTag(s.spec.TaskTemplate.ContainerSpec.Image)
	sameLine := s.labelBefore(compose.LabelImage) == s.spec.Labels[compose.LabelImage]
	if !sameLine || !p.resolves(ctx, image) || p.o.Resolve == ResolveChanged {
		return false
	}
	found, err := p.registryImage(ctx, image, s.auth)
	if err != nil { // as for an image that was built by hand, and may have been loaded again
		return p.runs(ctx, image, s.before.Spec) && keepImage(&s.spec, s.before.Spec)
	}
	if !slices.Contains(digests, found.Descriptor.Digest.String()) {
		if !writesData(s.spec) || p.o.Resolve == ResolveAlways {
			return false
		}
		p.warn(warning.Note, fmt.Sprintf("note: service %s keeps the image that it had on Docker, because it writes data. The registry has "+
			"another %s: change the line to a version, or deploy with --resolve-image always", s.spec.Name, image))
	}
	return keepImage(&s.spec, s.before.Spec)
}
