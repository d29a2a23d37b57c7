package ops

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// CreateService stores a new service; the orchestrators make its tasks.
func (o *Ops) CreateService(ctx context.Context, req *api.CreateServiceRequest) (*api.CreateServiceResponse, error) {
	spec := autoscale.Keep(nil, model.Clone(req.GetSpec()))
	if err := admission.ValidateService(spec); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	var service *api.Service
	err = o.update(ctx, func(tx *store.Tx) (err error) {
		service, err = createService(ctx, tx, id, spec)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateServiceResponse{Service: service}, nil
}

// createService stores a service with a valid spec, which it takes over.
func createService(ctx context.Context, tx *store.Tx, id string, spec *api.ServiceSpec) (*api.Service, error) {
	if name := spec.GetAnnotations().GetName(); tx.Snapshot().IDByName(model.Services, name) != "" {
		return nil, model.Errorf(model.Exists, "name conflicts with an existing object: service %s already exists", name)
	}
	if err := admission.CheckService(tx.Snapshot(), spec, id); err != nil {
		return nil, err
	}
	if err := admission.Complete(ctx, tx.Snapshot(), nil, spec); err != nil {
		return nil, err
	}
	service := &api.Service{Id: id, Spec: spec, SpecVersion: new(api.Version)}
	if model.IsJob(spec) {
		service.JobStatus = &api.JobStatus{JobIteration: new(api.Version), LastExecution: timestamppb.New(tx.Now())}
	}
	if err := volumes.CheckNew(tx.Snapshot(), spec); err != nil {
		return nil, err
	}
	if err := tx.Create(service); err != nil {
		return nil, err
	}
	record := rollout.New()
	record.CreatedLevel = uint32(feature.LevelNewest)
	return service, rollout.Save(tx, service, record)
}

// GetService returns a service. With InsertDefaults, unset fields of its spec are filled in
// with their defaults.
func (o *Ops) GetService(ctx context.Context, req *api.GetServiceRequest) (*api.GetServiceResponse, error) {
	service, state, err := txn.Read[*api.Service](ctx, o.state, model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if req.GetInsertDefaults() {
		service = model.Clone(service)
		insertDefaults(service.GetSpec(), teams.Of(state).Defaults(state.Defaults(), model.NameOf(service)))
	}
	return &api.GetServiceResponse{Service: service}, nil
}

// ListServices returns the services that match all filters.
func (o *Ops) ListServices(ctx context.Context, req *api.ListServicesRequest) (*api.ListServicesResponse, error) {
	f := req.GetFilters()
	resp := new(api.ListServicesResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	for _, s := range selectable[*api.Service](state, model.Services, f) {
		a := s.GetSpec().GetAnnotations()
		if within(a.GetName(), f.GetNames()) && begins(a.GetName(), f.GetNamePrefixes()) && begins(s.GetId(), f.GetIdPrefixes()) &&
			labelled(a.GetLabels(), f.GetLabels()) && within(runtimeOf(s.GetSpec().GetTask()), f.GetRuntimes()) {
			resp.Services = append(resp.Services, s)
		}
	}
	return resp, nil
}

// UpdateService replaces a service's spec, or returns to the previous one.
func (o *Ops) UpdateService(ctx context.Context, req *api.UpdateServiceRequest) (*api.UpdateServiceResponse, error) {
	if err := needUpdate(req.GetServiceId(), req.GetServiceVersion(), req.GetSpec() != nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	spec := model.Clone(req.GetSpec())
	if err := admission.ValidateService(spec); err != nil {
		return nil, wire.ToStatus(err)
	}
	if req.GetRollback() == api.UpdateServiceRequest_PREVIOUS {
		ctx = admission.RollingBack(ctx)
	}
	var updated *api.Service
	err := o.update(ctx, func(tx *store.Tx) (err error) {
		updated, err = updateService(ctx, tx, req, spec)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateServiceResponse{Service: updated}, nil
}

// updateService applies a request. spec is a valid copy of the request's, which it takes over.
func updateService(ctx context.Context, tx *store.Tx, req *api.UpdateServiceRequest, spec *api.ServiceSpec) (*api.Service, error) {
	old := tx.Snapshot().Service(req.GetServiceId())
	if old == nil {
		return nil, model.NotFoundError("service", req.GetServiceId())
	}
	spec = autoscale.Keep(old.GetSpec(), spec)
	if err := admission.CheckService(tx.Snapshot(), spec, old.GetId()); err != nil {
		return nil, err
	}
	if err := admission.Complete(ctx, tx.Snapshot(), old.GetSpec(), spec); err != nil {
		return nil, err
	}
	if err := checkUnchanged(old.GetSpec(), spec); err != nil {
		return nil, err
	}
	if versions.Rebase(tx.Snapshot(), old, req.GetServiceVersion()).GetIndex() != old.GetMeta().GetVersion().GetIndex() {
		return nil, model.ErrSequence
	}
	updated := model.Clone(old)
	switch {
	case req.GetRollback() == api.UpdateServiceRequest_PREVIOUS:
		if err := versions.RollBack(tx, updated); err != nil {
			return nil, err
		}
	case versions.Redundant(tx.Snapshot(), old, spec):
		updated.Spec = spec // it may have new registry credentials
		return updated, tx.Update(updated)
	default:
		write := versions.Write{Spec: spec, Read: req.GetServiceVersion(), Restores: admission.IsRestoring(ctx)}
		if err := versions.ReplaceSpec(tx, updated, write); err != nil {
			return nil, err
		}
	}
	versions.RunAgain(tx, updated)
	return updated, tx.Update(updated)
}

// checkUnchanged rejects an update of a service's immutable fields.
func checkUnchanged(old, spec *api.ServiceSpec) error {
	if old.GetAnnotations().GetName() != spec.GetAnnotations().GetName() {
		return model.Errorf(model.Unimplemented, "renaming services is not supported")
	}
	if modeOf(old) != modeOf(spec) {
		return model.Errorf(model.Unimplemented, "service mode change is not allowed")
	}
	return nil
}

// modeOf returns the name of a service's mode as Docker spells it.
func modeOf(spec *api.ServiceSpec) string {
	switch spec.GetMode().(type) {
	case *api.ServiceSpec_Global:
		return "global"
	case *api.ServiceSpec_ReplicatedJob:
		return "replicated-job"
	case *api.ServiceSpec_GlobalJob:
		return "global-job"
	default:
		return "replicated"
	}
}

// RemoveService deletes a service at once; the orchestrators remove its tasks.
func (o *Ops) RemoveService(ctx context.Context, req *api.RemoveServiceRequest) (*api.RemoveServiceResponse, error) {
	if err := txn.RequireID(req.GetServiceId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := o.update(ctx, func(tx *store.Tx) error {
		if tx.Snapshot().Service(req.GetServiceId()) == nil {
			return model.NotFoundError("service", req.GetServiceId())
		}
		return tx.Remove(model.Services, req.GetServiceId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveServiceResponse), nil
}
