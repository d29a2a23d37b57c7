package accounts

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// providerForPeople returns a provider with which people sign in, and its client's secret.
func (o *Server) providerForPeople(ctx context.Context, name string) (_ *skepv1.IdentityProvider, secret string, _ error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, "", err
	}
	p := signin.Providers().Get(s, name)
	if !signin.ForPeople(p) {
		return nil, "", model.Errorf(model.NotFound, "this swarm has no provider %.64q for people: choose another one", name)
	}
	return p, signin.SecretOf(s, p), nil
}

// providerStatus converts an error of the verifier. A provider that is down must not look like a lost leader.
func providerStatus(err error) error {
	if model.KindOf(err) == model.Unavailable {
		err = model.Errorf(model.Precondition, "%v", err)
	}
	return wire.ToStatus(err)
}

// BeginBrowserSignIn returns the authorization endpoint of a provider.
func (o *Server) BeginBrowserSignIn(
	ctx context.Context, req *skepv1.BeginBrowserSignInRequest,
) (*skepv1.BeginBrowserSignInResponse, error) {
	p, _, err := o.providerForPeople(ctx, req.GetProvider())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	endpoint, err := o.verifier.AuthorizationEndpoint(ctx, p, time.Now())
	if err != nil {
		return nil, providerStatus(err)
	}
	return &skepv1.BeginBrowserSignInResponse{AuthorizationEndpoint: endpoint}, nil
}

// FinishBrowserSignIn redeems a code, and starts a session. It writes nothing unless the provider confirms the code.
func (o *Server) FinishBrowserSignIn(
	ctx context.Context, req *skepv1.FinishBrowserSignInRequest,
) (*skepv1.FinishBrowserSignInResponse, error) {
	if !isDigest(req.GetSession()) {
		return nil, wire.ToStatus(model.Invalidf("the request has no digest of a session"))
	}
	p, secret, err := o.providerForPeople(ctx, req.GetProvider())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	// This waits for the provider, which a transaction must not.
	token, err := o.verifier.Redeem(ctx, p, secret, req.GetCode(), time.Now())
	if err != nil {
		return nil, providerStatus(err)
	}
	var resp *skepv1.FinishBrowserSignInResponse
	err = o.state.Update(ctx, func(tx *store.Tx) (err error) {
		if !proto.Equal(p, signin.Providers().Get(tx.Snapshot(), p.GetName())) {
			return model.Errorf(model.Unavailable, "provider %s was changed during the sign-in: try again", p.GetName())
		}
		resp, err = signin.StartBrowserSession(tx, o.random, p, token, req.GetNonce(), req.GetSession())
		return err
	})
	if model.KindOf(err) == model.Denied { // the audit log then names who was refused
		err = model.Errorf(model.Denied, "account %s: %v", signin.Identity(p, token.Claims), err)
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// EndBrowserSession signs a browser out, or ends the sessions of the users that it has not chosen.
func (o *Server) EndBrowserSession(ctx context.Context, req *skepv1.EndBrowserSessionRequest) (*skepv1.EndBrowserSessionResponse, error) {
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		return signin.EndBrowserSession(tx, o.random, req.GetSession(), req.GetExceptUser())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.EndBrowserSessionResponse), nil
}
