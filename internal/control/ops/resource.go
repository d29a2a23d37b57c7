package ops

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/kinds"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// CreateExtension stores a kind of resources.
func (o *Ops) CreateExtension(ctx context.Context, req *api.CreateExtensionRequest) (*api.CreateExtensionResponse, error) {
	if req.GetAnnotations().GetName() == "" {
		return nil, wire.ToStatus(model.Invalidf("extension name must be provided"))
	}
	if err := notOwn("extension", req.GetAnnotations().GetName()); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	e := &api.Extension{Id: id, Annotations: model.Clone(req.GetAnnotations()), Description: req.GetDescription()}
	if err := o.createNamed(ctx, e); err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateExtensionResponse{Extension: e}, nil
}

// GetExtension returns a kind of resources.
func (o *Ops) GetExtension(ctx context.Context, req *api.GetExtensionRequest) (*api.GetExtensionResponse, error) {
	e, _, err := txn.Read[*api.Extension](ctx, o.state, model.Extensions, req.GetExtensionId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetExtensionResponse{Extension: e}, nil
}

// RemoveExtension deletes a kind of which there are no resources.
func (o *Ops) RemoveExtension(ctx context.Context, req *api.RemoveExtensionRequest) (*api.RemoveExtensionResponse, error) {
	if err := txn.RequireID(req.GetExtensionId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := o.update(ctx, func(tx *store.Tx) error {
		e, err := txn.Lookup[*api.Extension](tx.Snapshot(), model.Extensions, req.GetExtensionId())
		if err != nil {
			return err
		}
		if err := notOwn("extension", e.GetAnnotations().GetName()); err != nil {
			return err
		}
		for r := range tx.Snapshot().Resources() {
			if r.GetKind() == e.GetAnnotations().GetName() {
				return model.Invalidf("extension '%s' is in use by resource '%s'", e.GetAnnotations().GetName(), r.GetAnnotations().GetName())
			}
		}
		return tx.Remove(model.Extensions, e.GetId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveExtensionResponse), nil
}

// notOwn rejects client changes to an extension or resource that is reserved for Skep.
func notOwn(what, name string) error {
	if model.IsOwn(name) {
		return model.Errorf(model.Denied,
			`%s %s is reserved for Skep, like all names that begin with "skep.": change it with the skep command`, what, name)
	}
	return nil
}

// CreateResource stores a resource of a kind that exists.
func (o *Ops) CreateResource(ctx context.Context, req *api.CreateResourceRequest) (*api.CreateResourceResponse, error) {
	switch {
	case req.GetAnnotations().GetName() == "":
		return nil, wire.ToStatus(model.Invalidf("resource must have a name"))
	case req.GetKind() == "":
		return nil, wire.ToStatus(model.Invalidf("resource must belong to an extension"))
	}
	if err := cmp.Or(notOwn("resource", req.GetAnnotations().GetName()), notOwn("extension", req.GetKind())); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	r := &api.Resource{Id: id, Annotations: model.Clone(req.GetAnnotations()), Kind: req.GetKind(), Payload: proto.CloneOf(req.GetPayload())}
	if err := o.createNamed(ctx, r); err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateResourceResponse{Resource: r}, nil
}

// GetResource returns a resource.
func (o *Ops) GetResource(ctx context.Context, req *api.GetResourceRequest) (*api.GetResourceResponse, error) {
	r, _, err := txn.Read[*api.Resource](ctx, o.state, model.Resources, req.GetResourceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetResourceResponse{Resource: withoutKeys(r)}, nil
}

// ListResources returns the resources that match.
func (o *Ops) ListResources(ctx context.Context, req *api.ListResourcesRequest) (*api.ListResourcesResponse, error) {
	f := req.GetFilters()
	resp := new(api.ListResourcesResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	for r := range state.Resources() {
		a := r.GetAnnotations()
		if (f.GetKind() == "" || f.GetKind() == r.GetKind()) && matchNamed(f, r.GetId(), a.GetName(), a.GetLabels()) {
			resp.Resources = append(resp.Resources, withoutKeys(r))
		}
	}
	return resp, nil
}

// UpdateResource changes a resource's labels and payload; what is absent stays.
func (o *Ops) UpdateResource(ctx context.Context, req *api.UpdateResourceRequest) (*api.UpdateResourceResponse, error) {
	if err := needUpdate(req.GetResourceId(), req.GetResourceVersion(), true); err != nil {
		return nil, wire.ToStatus(err)
	}
	var updated *api.Resource
	err := o.update(ctx, func(tx *store.Tx) error {
		old, err := txn.Lookup[*api.Resource](tx.Snapshot(), model.Resources, req.GetResourceId())
		if err != nil {
			return err
		}
		if err := notOwn("extension", old.GetKind()); err != nil {
			return err
		}
		updated = model.Clone(old)
		updated.Meta = withVersion(old.GetMeta(), req.GetResourceVersion())
		if a := req.GetAnnotations(); a != nil {
			if a.GetName() != old.GetAnnotations().GetName() {
				return model.Invalidf("resource %s cannot be renamed", old.GetAnnotations().GetName())
			}
			updated.Annotations = model.Clone(a)
		}
		if req.GetPayload() != nil {
			updated.Payload = proto.CloneOf(req.GetPayload())
		}
		return tx.Update(updated)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateResourceResponse{Resource: updated}, nil
}

// RemoveResource deletes a resource.
func (o *Ops) RemoveResource(ctx context.Context, req *api.RemoveResourceRequest) (*api.RemoveResourceResponse, error) {
	if err := txn.RequireID(req.GetResourceId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := o.update(ctx, func(tx *store.Tx) error {
		if r, ok := tx.Snapshot().Get(model.Resources, req.GetResourceId()).(*api.Resource); ok {
			if err := notOwn("extension", r.GetKind()); err != nil {
				return err
			}
		}
		return tx.Remove(model.Resources, req.GetResourceId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveResourceResponse), nil
}

// withoutKeys returns a resource as the API shows it. Skep's own have a payload only if every role may read it.
func withoutKeys(r *api.Resource) *api.Resource {
	if !model.IsOwn(r.GetKind()) || kinds.Named(r.GetKind()).Readers == kinds.Everyone {
		return r
	}
	shown := model.Clone(r)
	shown.Payload = nil
	return shown
}
