package deploy

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// This file has the reads of Prepare. Each is sent once, and prefetch sends them together, so that a deployment waits
// for one round trip however many objects it has.

// lookup returns the result of the first call with the same key since p.lookups was cleared.
func lookup[T any](p *Deployment, key objectKey, read func() (T, error)) (T, error) {
	first, _ := p.lookups.LoadOrStore(key, sync.OnceValues(read))
	result, _ := first.(func() (T, error)) // each kind has one type
	return result()
}

// prefetch sends the reads that Prepare is likely to need. Those that need them report their errors. withImages is set
// if no image remains to be loaded or built.
func (p *Deployment) prefetch(ctx context.Context, withImages bool) {
	if p.o.Concurrency < 2 {
		return
	}
	reads := []func(){
		func() { _, _ = p.deployedServices(ctx) },
		func() { _, _ = p.importedProject(ctx) },
		func() { _, _ = p.copyRecord(ctx) },
	}
	if len(p.stack.Binds) > 0 {
		reads = append(reads, func() { _, _ = p.volumeRecords(ctx) }, func() { _, _ = p.projectVolumeRecords(ctx) },
			func() { _, _ = p.generatedConfigs(ctx) }, func() { _, _ = p.generatedSecrets(ctx) })
	}
	for _, n := range p.stack.Networks {
		reads = append(reads, func() { _, _ = p.existingNetwork(ctx, n.Spec.Name) })
	}
	for _, s := range p.stack.Secrets {
		if s.Spec.Labels[volumespec.FilesSourceLabel] == "" {
			reads = append(reads, func() { _, _ = p.existingSecret(ctx, s.Spec.Name) })
		}
	}
	for _, c := range p.stack.Configs {
		if c.Spec.Labels[volumespec.FilesSourceLabel] == "" {
			reads = append(reads, func() { _, _ = p.configID(ctx, c.Spec.Name) })
		}
	}
	for _, s := range slices.DeleteFunc(slices.Clone(p.stack.Services), p.leavesOut) {
		reads = append(reads, func() { _, _ = p.existingService(ctx, s.Spec.Name) })
		if withImages {
			reads = append(reads, func() { p.prefetchImage(ctx, s.Spec) })
		}
	}
	parallel.Do(p.o.Concurrency, reads...)
}

// prefetchImage sends what pin asks about the image of a service. It queries no registry that pin might not.
func (p *Deployment) prefetchImage(ctx context.Context, spec swarm.ServiceSpec) {
	image := WithTag(spec.TaskTemplate.ContainerSpec.Image)
	if how := p.resolution(ctx, spec); how == ResolveNever {
		_, _ = p.localImage(ctx, image)
	} else if auth, err := p.credentials(spec); err == nil && how != ResolveChanged && !p.o.KeepImages {
		_, _ = p.registryImage(ctx, image, auth)
	}
}

// deployedServices returns the services of the stack. The caller must not modify them.
func (p *Deployment) deployedServices(ctx context.Context) ([]swarm.Service, error) {
	return lookup(p, objectKey{"stack", p.stack.Name}, func() ([]swarm.Service, error) {
		list, err := p.docker.ServiceList(ctx, client.ServiceListOptions{Filters: StackFilter(p.stack.Name)})
		if err != nil {
			return nil, fmt.Errorf("list services: %w", err)
		}
		return list.Items, nil
	})
}

// existingService returns the service with a name, which may belong to another stack.
func (p *Deployment) existingService(ctx context.Context, name string) (swarm.Service, error) {
	return lookup(p, objectKey{"service", name}, func() (swarm.Service, error) {
		deployed, _ := p.deployedServices(ctx) // the inspection reports an error
		if i := slices.IndexFunc(deployed, func(s swarm.Service) bool { return s.Spec.Name == name }); i >= 0 {
			return deployed[i], nil
		}
		found, err := p.docker.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		return found.Service, err
	})
}

func (p *Deployment) existingNetwork(ctx context.Context, name string) (network.Network, error) {
	return lookup(p, objectKey{"network", name}, func() (network.Network, error) { return p.findNetwork(ctx, name) })
}

func (p *Deployment) existingSecret(ctx context.Context, name string) (swarm.Secret, error) {
	return lookup(p, objectKey{"secret", name}, func() (swarm.Secret, error) {
		found, err := p.docker.SecretInspect(ctx, name, client.SecretInspectOptions{})
		return found.Secret, err
	})
}

func (p *Deployment) configID(ctx context.Context, name string) (string, error) {
	return lookup(p, objectKey{"config", name}, func() (string, error) {
		found, err := p.docker.ConfigInspect(ctx, name, client.ConfigInspectOptions{})
		return found.Config.ID, err
	})
}

// generatedFilter selects the configs and secrets that hold the project's files.
func (p *Deployment) generatedFilter() client.Filters {
	return StackFilter(p.stack.Name).Add("label", volumespec.FilesSourceLabel)
}

func (p *Deployment) generatedConfigs(ctx context.Context) (client.ConfigListResult, error) {
	return lookup(p, objectKey{kind: "configs"}, func() (client.ConfigListResult, error) {
		return p.docker.ConfigList(ctx, client.ConfigListOptions{Filters: p.generatedFilter()})
	})
}

func (p *Deployment) generatedSecrets(ctx context.Context) (client.SecretListResult, error) {
	return lookup(p, objectKey{kind: "secrets"}, func() (client.SecretListResult, error) {
		return p.docker.SecretList(ctx, client.SecretListOptions{Filters: p.generatedFilter()})
	})
}

func (p *Deployment) volumeList(ctx context.Context) (*skepv1.SlotVolumesResponse, error) {
	return lookup(p, objectKey{kind: "volumes"}, func() (*skepv1.SlotVolumesResponse, error) { return p.skep.ListVolumes(ctx, "") })
}

func (p *Deployment) volumeRecords(ctx context.Context) ([]*skepv1.SlotVolumes, error) {
	list, err := p.volumeList(ctx)
	return list.GetSlots(), err
}

func (p *Deployment) projectVolumeRecords(ctx context.Context) (*skepv1.ProjectVolumeList, error) {
	return lookup(p, objectKey{kind: "project volumes"}, func() (*skepv1.ProjectVolumeList, error) {
		return p.skep.ListProjectVolumes(ctx, p.stack.Name)
	})
}

func (p *Deployment) importedProject(ctx context.Context) (*skepv1.ImportedProject, error) {
	return lookup(p, objectKey{"imported project", p.stack.Name}, func() (*skepv1.ImportedProject, error) {
		return ImportedProject(ctx, p.skep, p.stack.Name)
	})
}

func (p *Deployment) volumeProtection(ctx context.Context) (bool, error) {
	return lookup(p, objectKey{kind: "volume protection"}, func() (bool, error) {
		setting, err := p.skep.VolumeProtection(ctx)
		return setting.GetOn(), err
	})
}

// localImage inspects an image of the node that the client talks to.
func (p *Deployment) localImage(ctx context.Context, image string) (client.ImageInspectResult, error) {
	return lookup(p, objectKey{"image", image}, func() (client.ImageInspectResult, error) { return p.docker.ImageInspect(ctx, image) })
}

func (p *Deployment) registryImage(ctx context.Context, image, auth string) (client.DistributionInspectResult, error) {
	return lookup(p, objectKey{"manifest", image}, func() (client.DistributionInspectResult, error) {
		return p.docker.DistributionInspect(ctx, image, client.DistributionInspectOptions{EncodedRegistryAuth: auth})
	})
}

// credentials returns those for the image of a service, or "" if the deployment sends none.
func (p *Deployment) credentials(spec swarm.ServiceSpec) (string, error) {
	if !p.o.RegistryAuth {
		return "", nil
	}
	image := spec.TaskTemplate.ContainerSpec.Image
	return lookup(p, objectKey{"credentials", image}, func() (string, error) { return RegistryAuth(image) })
}
