package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// This file lets the replicas of a service share their volumes.

// Scaled returns the spec of a replicated service or job with another number of tasks, and with the volumes labeled that
// its replicas now share.
func Scaled(ctx context.Context, skep *skepclient.Client, old swarm.ServiceSpec, count uint64) (swarm.ServiceSpec, error) {
	spec := old
	if job := old.Mode.ReplicatedJob; job != nil {
		spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{MaxConcurrent: job.MaxConcurrent, TotalCompletions: &count}
		return spec, nil
	}
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &count}
	return shareVolumes(&old, spec, func() (*skepv1.SlotVolumesResponse, error) { return skep.ListVolumes(ctx, old.Name) })
}

// shareVolumes labels the volumes that the replicas of a service share.
func (p *Deployment) shareVolumes(ctx context.Context, ready *readyService) (err error) {
	var old *swarm.ServiceSpec
	if ready.before != nil {
		old = &ready.before.Spec
	}
	ready.spec, err = shareVolumes(old, ready.spec, func() (*skepv1.SlotVolumesResponse, error) { return p.volumeList(ctx) })
	return err
}

// shareVolumes applies volumes.SharedByDefault. old is nil for a new service.
func shareVolumes(
	old *swarm.ServiceSpec, spec swarm.ServiceSpec, list func() (*skepv1.SlotVolumesResponse, error),
) (swarm.ServiceSpec, error) {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil || !slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeVolume && !m.ReadOnly }) {
		return spec, nil
	}
	stored, _ := convert.StoreServiceSpec(spec, nil) // the plan reports an invalid spec
	var storedOld *api.ServiceSpec
	if old != nil {
		storedOld, _ = convert.StoreServiceSpec(*old, nil) // the swarm has accepted it
	}
	var failure error
	shared := volumes.SharedByDefault(storedOld, stored, func(volume string) bool {
		var all *skepv1.SlotVolumesResponse
		all, failure = list()
		return failure != nil || slices.ContainsFunc(all.GetCopies(), func(c *skepv1.ListedCopy) bool {
			return c.GetVolume() == volume && c.GetRole() == skepv1.ListedCopy_SEPARATE
		})
	})
	if failure != nil {
		return spec, fmt.Errorf("list the volumes of service %s: %w", spec.Name, failure)
	}
	edited := *c
	edited.Mounts = slices.Clone(c.Mounts)
	for i, m := range edited.Mounts {
		if m.Type == mount.TypeVolume && !m.ReadOnly && slices.Contains(shared, m.Source) {
			edited.Mounts[i].VolumeOptions = withAutoCopies(m.VolumeOptions)
		}
	}
	spec.TaskTemplate.ContainerSpec = &edited
	return spec, nil
}

// withAutoCopies returns a copy of options, which may be nil, with volumespec.CopiesAuto.
func withAutoCopies(options *mount.VolumeOptions) *mount.VolumeOptions {
	var edited mount.VolumeOptions
	if options != nil {
		edited = *options
	}
	labels := map[string]string{volumespec.CopiesLabel: volumespec.CopiesAuto}
	maps.Copy(labels, edited.Labels)
	edited.Labels = labels
	return &edited
}
