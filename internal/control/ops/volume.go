package ops

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// CreateVolume stores a cluster volume. The leader then has its driver create the storage.
func (o *Ops) CreateVolume(ctx context.Context, req *api.CreateVolumeRequest) (*api.CreateVolumeResponse, error) {
	spec := model.Clone(req.GetSpec())
	if err := admission.ValidateVolume(spec); err != nil {
		return nil, wire.ToStatus(err)
	}
	spec.Annotations.Indices = nil // the leader's own notes
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	v := &api.Volume{Id: id, Spec: spec}
	err = o.update(ctx, func(tx *store.Tx) error {
		if err := admission.CompleteVolume(tx.Snapshot(), v); err != nil {
			return err
		}
		return tx.Create(v)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateVolumeResponse{Volume: v}, nil
}

// UpdateVolume changes the availability of a cluster volume, and its sizes if the request has any. As in Docker, the
// other fields of the request are not read.
func (o *Ops) UpdateVolume(ctx context.Context, req *api.UpdateVolumeRequest) (*api.UpdateVolumeResponse, error) {
	if err := needUpdate(req.GetVolumeId(), req.GetVolumeVersion(), req.GetSpec() != nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	var v *api.Volume
	err := o.update(ctx, func(tx *store.Tx) error {
		old, err := txn.Lookup[*api.Volume](tx.Snapshot(), model.Volumes, req.GetVolumeId())
		if err != nil {
			return err
		}
		if old.GetPendingDelete() {
			return model.Errorf(model.Precondition, "volume %s is being removed", model.NameOf(old))
		}
		v = model.Clone(old)
		v.Meta = withVersion(old.GetMeta(), req.GetVolumeVersion())
		v.Spec.Availability = req.GetSpec().GetAvailability()
		if sizes := req.GetSpec().GetCapacityRange(); sizes != nil && !proto.Equal(sizes, old.GetSpec().GetCapacityRange()) {
			if err := admission.CheckVolumeGrowth(old, sizes); err != nil {
				return err
			}
			v.Spec.CapacityRange = model.Clone(sizes)
		}
		return tx.Update(v)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateVolumeResponse{Volume: v}, nil
}

// GetVolume returns a cluster volume.
func (o *Ops) GetVolume(ctx context.Context, req *api.GetVolumeRequest) (*api.GetVolumeResponse, error) {
	v, _, err := txn.Read[*api.Volume](ctx, o.state, model.Volumes, req.GetVolumeId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetVolumeResponse{Volume: v}, nil
}

// ListVolumes returns the cluster volumes that match all filters.
func (o *Ops) ListVolumes(ctx context.Context, req *api.ListVolumesRequest) (*api.ListVolumesResponse, error) {
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	f, resp := req.GetFilters(), new(api.ListVolumesResponse)
	for v := range clustervol.All(state) {
		if a := v.GetSpec().GetAnnotations(); matchNamed(f, v.GetId(), a.GetName(), a.GetLabels()) &&
			within(v.GetSpec().GetGroup(), f.GetGroups()) && within(clustervol.Driver(v), f.GetDrivers()) {
			resp.Volumes = append(resp.Volumes, v)
		}
	}
	return resp, nil
}

// RemoveVolume marks a cluster volume that no task has for removal. The leader then detaches it and has its driver
// delete the storage. With Force the record is removed at once, and the storage stays as it is.
func (o *Ops) RemoveVolume(ctx context.Context, req *api.RemoveVolumeRequest) (*api.RemoveVolumeResponse, error) {
	if err := txn.RequireID(req.GetVolumeId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := o.update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		v, err := txn.Lookup[*api.Volume](s, model.Volumes, req.GetVolumeId())
		if err != nil {
			return err
		}
		if err := checkVolumeUnused(s.Whole(), v); err != nil {
			return err
		}
		if req.GetForce() || v.GetVolumeInfo() == nil && clustervol.Adopted(v) != "" {
			return tx.Remove(model.Volumes, v.GetId())
		}
		v = model.Clone(v)
		v.PendingDelete = true
		return tx.Update(v)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveVolumeResponse), nil
}

// checkVolumeUnused refuses a volume that a task has, or that a service mounts by name. The latter covers the moments
// between two tasks.
func checkVolumeUnused(s *store.Snapshot, v *api.Volume) error {
	for t := range s.Tasks() {
		if clustervol.Has(t, v.GetId()) && clustervol.Uses(t, s.Node(t.GetNodeId())) {
			return model.Errorf(model.Precondition, "volume %s is in use by task %s: remove its service, or wait until the task has stopped",
				model.NameOf(v), model.TaskName(t))
		}
	}
	if v.GetVolumeInfo() == nil || v.GetSpec().GetAvailability() == api.VolumeSpec_DRAIN {
		return nil
	}
	names := func(m *api.Mount) bool { return volumespec.IsClusterMount(m) && clustervol.Find(s, m.GetSource()) == v }
	for service := range s.Services() {
		if slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetMounts(), names) {
			return model.Errorf(model.Precondition, "volume %s is in use by service %s: remove the service, "+
				"or run `docker volume update --availability drain %[1]s` first", model.NameOf(v), model.NameOf(service))
		}
	}
	return nil
}

// volumeWithSecret returns the name of a cluster volume that passes a secret to its driver, or "".
func volumeWithSecret(s *store.Snapshot, secret model.Object) string {
	for v := range clustervol.All(s.Whole()) {
		if slices.ContainsFunc(v.GetSpec().GetSecrets(), func(ref *api.VolumeSecret) bool { return ref.GetSecret() == model.NameOf(secret) }) {
			return model.NameOf(v)
		}
	}
	return ""
}
