package accounts

import (
	"context"
	"sync"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/idp"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ListProviders describes the identity providers, by name.
func (o *Server) ListProviders(ctx context.Context, req *skepv1.ListProvidersRequest) (*skepv1.ListProvidersResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListProvidersResponse)
	var checks sync.WaitGroup
	for _, p := range signin.Providers().List(s, "") {
		info := &skepv1.ProviderInfo{Provider: p, Users: signin.UsersOf(s, p.GetName())}
		resp.Providers = append(resp.Providers, info)
		if req.GetCheck() {
			checks.Go(func() {
				var err error
				info.Warnings, err = idp.Check(ctx, p)
				if err != nil {
					info.Error = err.Error()
				}
			})
		}
	}
	checks.Wait()
	return resp, nil
}

// AddProvider stores an identity provider that the leader can use.
func (o *Server) AddProvider(ctx context.Context, req *skepv1.AddProviderRequest) (*skepv1.ProviderInfo, error) {
	if req.GetProvider() != nil && req.GetClientSecret() != "" {
		req = model.Clone(req)
		req.Provider.HasSecret = true
	}
	p := req.GetProvider()
	var hadSecret bool
	if err := o.change(ctx, func(tx *store.Tx) error {
		hadSecret = signin.Providers().Get(tx.Snapshot(), p.GetName()).GetHasSecret()
		return checkAddition(tx.Snapshot(), req)
	}); err != nil {
		return nil, wire.ToStatus(err)
	}
	warnings, err := idp.Check(ctx, p)
	if err != nil {
		return nil, wire.ToStatus(model.Errorf(model.Precondition,
			"provider %s: %v: check --issuer and --ca-file, and that the managers can reach it", p.GetName(), err))
	}
	if hadSecret && req.GetClientSecret() != "" {
		if err := idp.CheckSecret(ctx, p, req.GetClientSecret()); err != nil {
			return nil, wire.ToStatus(model.Errorf(model.Precondition,
				"provider %s keeps its client secret: %v: copy the secret from the provider again", p.GetName(), err))
		}
	}
	info := &skepv1.ProviderInfo{Provider: p, Warnings: warnings}
	err = o.change(ctx, func(tx *store.Tx) error {
		if err := checkAddition(tx.Snapshot(), req); err != nil {
			return err
		}
		if err := signin.PutProvider(tx, o.random, p); err != nil {
			return err
		}
		if err := signin.PutSecret(tx, o.random, p, req.GetClientSecret()); err != nil {
			return err
		}
		info.Users = signin.UsersOf(tx.Snapshot(), p.GetName())
		if _, err := users.AccessOf(tx.Snapshot(), wire.PrincipalOf(ctx)); err != nil {
			return checkNotSelf(ctx, wire.PrincipalOf(ctx).GetUser(), "revoke")
		}
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	o.verifier.Forget(p.GetName())
	return info, nil
}

func checkAddition(s *store.Snapshot, req *skepv1.AddProviderRequest) error {
	if name := req.GetProvider().GetName(); !req.GetReplace() && signin.Providers().Get(s, name) != nil {
		return model.Errorf(model.Exists, "provider %s exists: add --replace to change it, "+
			"or replace only its secret with `skep sso rotate`", name)
	}
	if err := signin.CheckProvider(req.GetProvider()); err != nil {
		return err
	}
	if req.GetClientSecret() == "" {
		return signin.CheckKeptSecret(signin.Providers().Get(s, req.GetProvider().GetName()), req.GetProvider())
	}
	return signin.CheckSecret(req.GetProvider(), req.GetClientSecret())
}

// RemoveProvider deletes an identity provider.
func (o *Server) RemoveProvider(ctx context.Context, req *skepv1.RemoveProviderRequest) (*skepv1.RemoveProviderResponse, error) {
	if err := o.change(ctx, func(tx *store.Tx) error { return signin.RemoveProvider(tx, req.GetName()) }); err != nil {
		return nil, wire.ToStatus(err)
	}
	o.verifier.Forget(req.GetName())
	return new(skepv1.RemoveProviderResponse), nil
}
