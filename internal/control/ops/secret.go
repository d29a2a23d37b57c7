package ops

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// redacted returns a secret without its data.
func redacted(s *api.Secret) *api.Secret {
	c := model.Clone(s)
	if c.GetSpec() != nil {
		c.Spec.Data = nil
	}
	if a := c.GetSpec().GetAnnotations(); a != nil {
		a.Indices = nil                                // digests of its values
		delete(a.GetLabels(), secretspec.RotatedLabel) // a client may have sent it back
		if versions.IsRotated(s) {
			versions.SetLabel(a, secretspec.RotatedLabel, "true")
		}
	}
	return c
}

// GetSecret returns a secret without its data.
func (o *Ops) GetSecret(ctx context.Context, req *api.GetSecretRequest) (*api.GetSecretResponse, error) {
	s, err := readPayload[*api.Secret](ctx, o.state, model.Secrets, req.GetSecretId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetSecretResponse{Secret: redacted(s)}, nil
}

// ListSecrets returns the secrets that match, without data and without internal ones.
func (o *Ops) ListSecrets(ctx context.Context, req *api.ListSecretsRequest) (*api.ListSecretsResponse, error) {
	resp := new(api.ListSecretsResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	for _, s := range selectable[*api.Secret](state, model.Secrets, req.GetFilters()) {
		a := s.GetSpec().GetAnnotations()
		if !s.GetInternal() && !secretspec.IsRemoved(s) && matchNamed(req.GetFilters(), s.GetId(), a.GetName(), a.GetLabels()) {
			resp.Secrets = append(resp.Secrets, redacted(s))
		}
	}
	return resp, nil
}

// CreateSecret stores a secret.
func (o *Ops) CreateSecret(ctx context.Context, req *api.CreateSecretRequest) (*api.CreateSecretResponse, error) {
	spec := model.Clone(req.GetSpec())
	if err := o.validateSecret(ctx, spec); err != nil {
		return nil, wire.ToStatus(err)
	}
	if err := versions.Secrets().CheckFormer(spec.GetAnnotations(), nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	secret := &api.Secret{Id: id, Spec: spec}
	if err := o.createNamed(ctx, secret); err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.CreateSecretResponse{Secret: redacted(secret)}, nil
}

func (o *Ops) validateSecret(ctx context.Context, spec *api.SecretSpec) error {
	if spec == nil {
		return model.Invalidf("no secret spec given")
	}
	if err := admission.ValidatePayloadName(spec.GetAnnotations()); err != nil {
		return err
	}
	if spec.GetDriver() != nil {
		return o.validateDriver(ctx, spec)
	}
	return CheckSecretData(spec.GetTemplating(), spec.GetData())
}

// CheckSecretData rejects a value that a secret cannot have.
func CheckSecretData(templating *api.Driver, data []byte) error {
	if n := len(data); n == 0 || n > secretspec.MaxSecret {
		return model.Invalidf("secret data must be larger than 0 and less than %d bytes", secretspec.MaxSecret+1)
	}
	return lifecycle.CheckPayload(templating, data)
}

// validateDriver checks a secret whose value comes from a plugin on the managers' hosts.
func (o *Ops) validateDriver(ctx context.Context, spec *api.SecretSpec) error {
	name := spec.GetDriver().GetName()
	switch {
	case name == "":
		return model.Invalidf("secret driver must have a name")
	case len(spec.GetData()) > 0:
		return model.Invalidf("secret %s has a driver, so it cannot have data: the driver %s gives its value",
			spec.GetAnnotations().GetName(), name)
	case o.secretDriver == nil:
		return model.Errorf(model.Internal, "plugin %q not found", name)
	}
	if err := lifecycle.CheckPayload(spec.GetTemplating(), nil); err != nil {
		return err
	}
	return o.secretDriver(ctx, name)
}

// UpdateSecret changes a secret's labels. A secret of a stack also takes a new value, as a new version.
func (o *Ops) UpdateSecret(ctx context.Context, req *api.UpdateSecretRequest) (*api.UpdateSecretResponse, error) {
	if err := needUpdate(req.GetSecretId(), req.GetSecretVersion(), req.GetSpec() != nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := o.newID()
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if req.GetSpec().GetDriver() != nil { // this calls the plugin, so it must be outside the transaction
		if old, _, err := txn.Read[*api.Secret](ctx, o.state, model.Secrets, req.GetSecretId()); err == nil &&
			versions.Secrets().FollowsFile(old, &api.Secret{Spec: req.GetSpec()}) {
			if err := o.validateDriver(ctx, req.GetSpec()); err != nil {
				return nil, wire.ToStatus(err)
			}
		}
	}
	var updated *api.Secret
	err = o.update(ctx, func(tx *store.Tx) error {
		old, err := lookupPayload[*api.Secret](tx.Snapshot(), model.Secrets, req.GetSecretId())
		if err != nil {
			return err
		}
		updated = model.Clone(old)
		updated.Meta = withVersion(old.GetMeta(), req.GetSecretVersion())
		updated.Spec = model.Clone(req.GetSpec())
		if updated.Spec.Data == nil && updated.GetSpec().GetDriver() == nil { // secrets are read without their data
			updated.Spec.Data = old.GetSpec().GetData()
		}
		updated, err = updateSecret(tx, old, updated, id, len(req.GetSpec().GetData()) > 0)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateSecretResponse{Secret: redacted(updated)}, nil
}

// updateSecret writes an update and returns the secret that now holds the name. A new version gets newID. withData is
// set if the request included the secret's data.
func updateSecret(tx *store.Tx, old, updated *api.Secret, newID string, withData bool) (*api.Secret, error) {
	v, past := versions.Secrets(), versions.HistoryOf(tx.Snapshot(), old)
	if err := v.CheckFormer(updated.GetSpec().GetAnnotations(), old.GetSpec().GetAnnotations()); err != nil {
		return nil, err
	}
	if v.FollowsFile(old, updated) && withData && past.Had(updated) {
		updated.Spec.Data, withData = old.GetSpec().GetData(), false // a deployment never undoes a rotation
	}
	known := past.Deployed != ""
	if withData {
		past.Deployed = history.ValueDigest(updated)
	}
	if !v.FollowsFile(old, updated) {
		if err := onlyLabels(old.GetSpec(), updated.GetSpec()); err != nil {
			return nil, err
		}
		v.KeepNumber(old, updated)
		past.Store(updated)
		return updated, tx.Update(updated)
	}
	if !known && withData {
		return nil, model.Errorf(model.Precondition,
			"secret %s was rotated before Skep 0.7.0, so it is unknown whether its file is newer than the rotation: "+
				"give both the same value once, by changing the file or with `skep secret rotate %[1]s < FILE`", model.NameOf(old))
	}
	if updated.GetSpec().GetDriver() == nil {
		if err := CheckSecretData(updated.GetSpec().GetTemplating(), updated.GetSpec().GetData()); err != nil {
			return nil, err
		}
	}
	next := &api.Secret{Id: newID, Spec: updated.GetSpec()}
	past.Store(next)
	current := model.Clone(old)
	current.Meta = updated.GetMeta() // with the version that the caller read
	stored, err := v.Deploy(tx, current, next,
		func(id string) bool { return history.NeedsSecret(tx.Snapshot(), id) || versions.InAnyUse(tx, id) })
	secret, _ := stored.(*api.Secret)
	return secret, err
}

// RemoveSecret deletes a secret that no service needs.
func (o *Ops) RemoveSecret(ctx context.Context, req *api.RemoveSecretRequest) (*api.RemoveSecretResponse, error) {
	if err := o.removePayload(ctx, model.Secrets, req.GetSecretId(), model.UsesSecret); err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveSecretResponse), nil
}
