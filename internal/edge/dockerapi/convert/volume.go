package convert

import (
	"cmp"
	"maps"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
)

func volumeScopes() map[string]int32 {
	return map[string]int32{"SINGLE": int32(api.VolumeAccessMode_SINGLE_NODE), "MULTI": int32(api.VolumeAccessMode_MULTI_NODE)}
}

func volumeSharings() map[string]int32 {
	return map[string]int32{
		"NONE": int32(api.VolumeAccessMode_NONE), "READONLY": int32(api.VolumeAccessMode_READ_ONLY),
		"ONEWRITER": int32(api.VolumeAccessMode_ONE_WRITER), "ALL": int32(api.VolumeAccessMode_ALL),
	}
}

// StoreVolumeSpec converts the request for a cluster volume, whose ClusterVolumeSpec must be set.
func StoreVolumeSpec(req volume.CreateRequest) (*api.VolumeSpec, error) {
	in := req.ClusterVolumeSpec
	availability, err := enum[api.VolumeSpec_VolumeAvailability](api.VolumeSpec_VolumeAvailability_value, string(in.Availability),
		"availability (active, pause or drain)")
	if err != nil {
		return nil, err
	}
	spec := &api.VolumeSpec{
		Annotations: &api.Annotations{Name: req.Name, Labels: maps.Clone(req.Labels)}, Group: in.Group, Availability: availability,
		Driver:  &api.Driver{Name: req.Driver, Options: maps.Clone(req.DriverOpts)},
		Secrets: each(in.Secrets, func(s volume.Secret) *api.VolumeSecret { return &api.VolumeSecret{Key: s.Key, Secret: s.Secret} }),
	}
	if r := in.CapacityRange; r != nil {
		spec.CapacityRange = &api.CapacityRange{RequiredBytes: r.RequiredBytes, LimitBytes: r.LimitBytes}
	}
	if r := in.AccessibilityRequirements; r != nil {
		store := func(t volume.Topology) *api.Topology { return &api.Topology{Segments: maps.Clone(t.Segments)} }
		spec.AccessibilityRequirements = &api.TopologyRequirement{Requisite: each(r.Requisite, store), Preferred: each(r.Preferred, store)}
	}
	if in.AccessMode != nil {
		spec.AccessMode, err = storeAccessMode(in.AccessMode)
	}
	return spec, err
}

func storeAccessMode(in *volume.AccessMode) (*api.VolumeAccessMode, error) {
	scope, badScope := enum[api.VolumeAccessMode_Scope](volumeScopes(), string(in.Scope), "scope (single or multi)")
	sharing, badSharing := enum[api.VolumeAccessMode_Sharing](volumeSharings(), string(in.Sharing),
		"sharing (none, readonly, onewriter or all)")
	mode := &api.VolumeAccessMode{Scope: scope, Sharing: sharing}
	switch fs := in.MountVolume; {
	case fs != nil && in.BlockVolume != nil:
		return nil, invalid("a volume has either MountVolume or BlockVolume, not both")
	case fs != nil:
		mode.AccessType = &api.VolumeAccessMode_Mount{
			Mount: &api.VolumeAccessMode_MountVolume{FsType: fs.FsType, MountFlags: clone(fs.MountFlags)},
		}
	case in.BlockVolume != nil:
		mode.AccessType = &api.VolumeAccessMode_Block{Block: new(api.VolumeAccessMode_BlockVolume)}
	}
	return mode, cmp.Or(badScope, badSharing)
}

// DockerVolume converts a cluster volume. Status holds the errors of its driver.
func DockerVolume(v *api.Volume) volume.Volume {
	spec := v.GetSpec()
	cluster := &volume.ClusterVolume{ID: v.GetId(), Meta: meta(v.GetMeta()), Spec: dockerVolumeSpec(spec)}
	out := volume.Volume{
		Name: spec.GetAnnotations().GetName(), Labels: dockerAnnotations(spec.GetAnnotations()).Labels, Scope: "global",
		Driver: clustervol.Driver(v), Options: maps.Clone(spec.GetDriver().GetOptions()), ClusterVolume: cluster,
		CreatedAt: cluster.CreatedAt.Format(time.RFC3339), Status: map[string]any{},
	}
	if info := v.GetVolumeInfo(); info != nil {
		cluster.Info = &volume.Info{
			CapacityBytes: info.GetCapacityBytes(), VolumeContext: maps.Clone(info.GetVolumeContext()), VolumeID: info.GetVolumeId(),
			AccessibleTopology: each(info.GetAccessibleTopology(), dockerTopology),
		}
	}
	failure := clustervol.Failure(v)
	for _, st := range v.GetPublishStatus() {
		failure = cmp.Or(failure, st.GetMessage())
		cluster.PublishStatus = append(cluster.PublishStatus, &volume.PublishStatus{
			NodeID: st.GetNodeId(), PublishContext: clustervol.DriverContext(st.GetPublishContext()),
			State: map[api.VolumePublishStatus_State]volume.PublishState{
				api.VolumePublishStatus_PENDING_PUBLISH: volume.StatePending, api.VolumePublishStatus_PUBLISHED: volume.StatePublished,
				api.VolumePublishStatus_PENDING_NODE_UNPUBLISH: volume.StatePendingNodeUnpublish,
				api.VolumePublishStatus_PENDING_UNPUBLISH:      volume.StatePendingUnpublish,
			}[st.GetState()],
		})
	}
	if failure != "" {
		out.Status["Error"] = failure
	}
	if v.GetPendingDelete() {
		out.Status["Removing"] = true
	}
	return out
}

func dockerVolumeSpec(spec *api.VolumeSpec) volume.ClusterVolumeSpec {
	mode := spec.GetAccessMode()
	out := volume.ClusterVolumeSpec{
		Group: spec.GetGroup(), Availability: volume.Availability(word(spec.GetAvailability())),
		Secrets: each(spec.GetSecrets(), func(s *api.VolumeSecret) volume.Secret {
			return volume.Secret{Key: s.GetKey(), Secret: s.GetSecret()}
		}),
		AccessMode: &volume.AccessMode{
			Scope: volume.ScopeSingleNode,
			Sharing: map[api.VolumeAccessMode_Sharing]volume.SharingMode{
				api.VolumeAccessMode_NONE: volume.SharingNone, api.VolumeAccessMode_READ_ONLY: volume.SharingReadOnly,
				api.VolumeAccessMode_ONE_WRITER: volume.SharingOneWriter, api.VolumeAccessMode_ALL: volume.SharingAll,
			}[mode.GetSharing()],
		},
	}
	if mode.GetScope() == api.VolumeAccessMode_MULTI_NODE {
		out.AccessMode.Scope = volume.ScopeMultiNode
	}
	if fs := mode.GetMount(); fs != nil {
		out.AccessMode.MountVolume = &volume.TypeMount{FsType: fs.GetFsType(), MountFlags: clone(fs.GetMountFlags())}
	} else {
		out.AccessMode.BlockVolume = new(volume.TypeBlock)
	}
	if r := spec.GetCapacityRange(); r != nil {
		out.CapacityRange = &volume.CapacityRange{RequiredBytes: r.GetRequiredBytes(), LimitBytes: r.GetLimitBytes()}
	}
	if r := spec.GetAccessibilityRequirements(); r != nil {
		out.AccessibilityRequirements = &volume.TopologyRequirement{
			Requisite: each(r.GetRequisite(), dockerTopology), Preferred: each(r.GetPreferred(), dockerTopology),
		}
	}
	return out
}

func dockerTopology(t *api.Topology) volume.Topology {
	return volume.Topology{Segments: maps.Clone(t.GetSegments())}
}
