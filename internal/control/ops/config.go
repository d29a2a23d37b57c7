package ops

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// GetConfig returns a config with its data.
func (o *Ops) GetConfig(ctx context.Context, req *api.GetConfigRequest) (*api.GetConfigResponse, error) {
	c, err := readPayload[*api.Config](ctx, o.state, model.Configs, req.GetConfigId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetConfigResponse{Config: c}, nil
}

// ListConfigs returns the configs that match.
func (o *Ops) ListConfigs(ctx context.Context, req *api.ListConfigsRequest) (*api.ListConfigsResponse, error) {
	resp := new(api.ListConfigsResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	for _, c := range selectable[*api.Config](state, model.Configs, req.GetFilters()) {
		a := c.GetSpec().GetAnnotations()
		if !secretspec.IsRemoved(c) && matchNamed(req.GetFilters(), c.GetId(), a.GetName(), a.GetLabels()) {
			resp.Configs = append(resp.Configs, c)
		}
	}
	return resp, nil
}

// CreateConfig stores a config.
func (o *Ops) CreateConfig(ctx context.Context, req *api.CreateConfigRequest) (*api.CreateConfigResponse, error) {
	spec := model.Clone(req.GetSpec())
	if err := validateConfig(spec); err != nil {
		return nil, wire.ToStatus(err)
	}
	if err := versions.Configs().CheckFormer(spec.GetAnnotations(), nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	config := &api.Config{Id: id, Spec: spec}
	if err := o.createNamed(ctx, config); err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateConfigResponse{Config: config}, nil
}

func validateConfig(spec *api.ConfigSpec) error {
	if spec == nil {
		return model.Invalidf("no config spec given")
	}
	if err := admission.ValidatePayloadName(spec.GetAnnotations()); err != nil {
		return err
	}
	if n := len(spec.GetData()); n == 0 || n > secretspec.MaxConfig {
		return model.Invalidf("config data must be larger than 0 and less than %d bytes", secretspec.MaxConfig+1)
	}
	return lifecycle.CheckPayload(spec.GetTemplating(), spec.GetData())
}

// UpdateConfig changes a config's labels. A config of a stack also takes new content, as a new version.
func (o *Ops) UpdateConfig(ctx context.Context, req *api.UpdateConfigRequest) (*api.UpdateConfigResponse, error) {
	if err := needUpdate(req.GetConfigId(), req.GetConfigVersion(), req.GetSpec() != nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	var updated *api.Config
	err = o.update(ctx, func(tx *store.Tx) error {
		old, err := lookupPayload[*api.Config](tx.Snapshot(), model.Configs, req.GetConfigId())
		if err != nil {
			return err
		}
		updated = model.Clone(old)
		updated.Meta = withVersion(old.GetMeta(), req.GetConfigVersion())
		updated.Spec = model.Clone(req.GetSpec())
		if updated.Spec.Data == nil {
			updated.Spec.Data = old.GetSpec().GetData()
		}
		updated, err = updateConfig(tx, old, updated, id)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateConfigResponse{Config: updated}, nil
}

// updateConfig writes an update and returns the config that now holds the name. A new version gets newID.
func updateConfig(tx *store.Tx, old, updated *api.Config, newID string) (*api.Config, error) {
	v := versions.Configs()
	if err := v.CheckFormer(updated.GetSpec().GetAnnotations(), old.GetSpec().GetAnnotations()); err != nil {
		return nil, err
	}
	if !v.FollowsFile(old, updated) {
		if err := onlyLabels(old.GetSpec(), updated.GetSpec()); err != nil {
			return nil, err
		}
		v.KeepNumber(old, updated)
		return updated, tx.Update(updated)
	}
	if err := validateConfig(updated.GetSpec()); err != nil {
		return nil, err
	}
	current := model.Clone(old)
	current.Meta = updated.GetMeta() // with the version that the caller read
	stored, err := v.Deploy(tx, current, &api.Config{Id: newID, Spec: updated.GetSpec()},
		func(id string) bool { return history.NeedsConfig(tx.Snapshot(), id) || versions.InAnyUse(tx, id) })
	config, _ := stored.(*api.Config)
	return config, err
}

// RemoveConfig deletes a config that no service needs.
func (o *Ops) RemoveConfig(ctx context.Context, req *api.RemoveConfigRequest) (*api.RemoveConfigResponse, error) {
	if err := o.removePayload(ctx, model.Configs, req.GetConfigId(), model.UsesConfig); err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveConfigResponse), nil
}
