package deploy

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/warning"
)

// volumes creates the stack's missing cluster volumes. It never changes or removes one.
func (p *Deployment) volumes(ctx context.Context) error {
	for _, v := range p.stack.Volumes {
		have, err := p.docker.VolumeInspect(ctx, v.Name, client.VolumeInspectOptions{})
		switch {
		case errdefs.IsNotFound(err):
			_, err := p.docker.VolumeCreate(ctx, client.VolumeCreateOptions{
				Name: v.Name, Driver: v.Driver, DriverOpts: v.DriverOpts, Labels: v.Labels, ClusterVolumeSpec: v.ClusterVolumeSpec,
			})
			if err != nil {
				return fmt.Errorf("create cluster volume %s: %w", v.Name, err)
			}
			p.report("created cluster volume %s", v.Name)
		case err != nil:
			return fmt.Errorf("find volume %s: %w", v.Name, err)
		case have.Volume.ClusterVolume == nil:
			return fmt.Errorf("volume %s exists as a local volume of this node, and the cluster volume would start without its data: "+
				"give the cluster volume another name, and copy the data", v.Name)
		default:
			p.warn(warning.Volume, differences(v, have.Volume)...)
		}
	}
	return nil
}

// differences describes the settings of a cluster volume in the files that the existing volume does not have.
func differences(want volume.CreateRequest, have volume.Volume) []string {
	var list []string
	wanted, stored := want.ClusterVolumeSpec, have.ClusterVolume.Spec
	if size := wanted.CapacityRange.RequiredBytes; size > 0 && (stored.CapacityRange == nil || stored.CapacityRange.RequiredBytes < size) {
		list = append(list, fmt.Sprintf("cluster volume %s is smaller than the compose file says: run `skep volume grow %[1]s %d`",
			want.Name, size))
	}
	a, b := wanted.AccessMode, stored.AccessMode
	if !clustervol.SameDriver(want.Driver, have.Driver) || wanted.Group != stored.Group || a.Scope != "" && a.Scope != b.Scope ||
		a.Sharing != "" && a.Sharing != b.Sharing || (a.BlockVolume == nil) != (b.BlockVolume == nil) {
		list = append(list, fmt.Sprintf("cluster volume %s keeps its driver, group and access mode, which differ from the compose file: "+
			"they apply only to a new volume", want.Name))
	}
	return list
}
