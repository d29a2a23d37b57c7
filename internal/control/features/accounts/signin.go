package accounts

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// SignIn exchanges an ID token or a code for a certificate. The user's record selects the provider, and never the token.
func (o *Server) SignIn(ctx context.Context, req *skepv1.SignInRequest) (*skepv1.SignInResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	p := signin.ProviderOf(s, users.Find(s, req.GetUser()))
	if p == nil {
		return nil, wire.ToStatus(signin.UnknownUser(req.GetUser()))
	}
	// This may wait for the provider, which a transaction must not.
	token, err := o.tokenOf(ctx, s, p, req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	var (
		u       *skepv1.User
		session *skepv1.SignInSession
	)
	err = o.state.Update(ctx, func(tx *store.Tx) (err error) {
		u = users.Find(tx.Snapshot(), req.GetUser())
		if !proto.Equal(p, signin.ProviderOf(tx.Snapshot(), u)) {
			return model.Errorf(model.Unavailable, "user %s was changed during the sign-in: try again", req.GetUser())
		}
		session, err = signin.Exchange(tx, o.random, u, token, req.GetCsr())
		return err
	})
	if model.KindOf(err) == model.Denied { // the audit log then names who was refused
		err = model.Errorf(model.Denied, "%s: %v", signin.Identity(p, token.Claims), err)
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.SignInResponse{
		Certificate: session.GetCertificate(), Digest: session.GetDigest(), Ends: session.GetEnds(), Identity: session.GetIdentity(),
		User: u.GetName(), Role: u.GetRole(), Stacks: u.GetStacks(), Teams: u.GetTeams(),
	}, nil
}

// tokenOf returns the verified token of a request.
func (o *Server) tokenOf(
	ctx context.Context, s *store.Snapshot, p *skepv1.IdentityProvider, req *skepv1.SignInRequest,
) (signin.Token, error) {
	if req.GetCode() == nil {
		return o.verifier.VerifyWithUserInfo(ctx, p, req.GetToken(), req.GetAccessToken(), time.Now())
	}
	if err := signin.CheckLoopbackURI(p, req.GetCode().GetRedirectUri()); err != nil {
		return signin.Token{}, err
	}
	return o.verifier.Redeem(ctx, p, signin.SecretOf(s, p), req.GetCode(), time.Now())
}
