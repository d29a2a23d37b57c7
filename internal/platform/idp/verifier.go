package idp

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/sync/singleflight"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/model"
)

// keysLife is how long a provider's keys are cached. By itself, go-oidc would trust a withdrawn key until it sees an
// unknown one.
const keysLife = 5 * time.Minute

// Verifier verifies ID tokens. The zero value is ready for use.
type Verifier struct {
	mu        sync.Mutex
	providers map[string]*remote // by name
}

// remote is the access to one provider.
type remote struct {
	spec      *skepv1.IdentityProvider
	client    *http.Client // for the configuration and the keys
	signIns   *http.Client
	discovery singleflight.Group
	cached    atomic.Pointer[discovered]
}

// discovered is a provider's configuration, which caches its keys.
type discovered struct {
	provider *oidc.Provider
	expires  time.Time
}

// Verify checks the signature, the issuer and the validity period of a provider's token. It contacts no address that the
// token names. Its errors are Denied or Unavailable, and contain nothing of the provider's responses.
func (v *Verifier) Verify(ctx context.Context, p *skepv1.IdentityProvider, raw string, now time.Time) (signin.Token, error) {
	return v.VerifyWithUserInfo(ctx, p, raw, "", now)
}

func verify(ctx context.Context, provider *oidc.Provider, p *skepv1.IdentityProvider, raw string,
	now time.Time,
) (signin.Token, *oidc.IDToken, error) {
	// The audience depends on the swarm's state, so signin.Exchange checks it within the transaction.
	config := &oidc.Config{SkipClientIDCheck: true, Now: func() time.Time { return now }}
	token, err := provider.Verifier(config).Verify(ctx, raw)
	if err != nil {
		return signin.Token{}, nil, explain(p, err)
	}
	var payload json.RawMessage
	if err := token.Claims(&payload); err != nil {
		return signin.Token{}, nil, explain(p, err)
	}
	claims, err := signin.ParseClaims(payload)
	if err != nil {
		return signin.Token{}, nil, explain(p, err)
	}
	return signin.Token{Payload: payload, Claims: claims, IssuedAt: token.IssuedAt, Expiry: token.Expiry}, token, nil
}

// Forget drops what is cached of a provider.
func (v *Verifier) Forget(name string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.providers, strings.ToLower(name))
}

func (v *Verifier) remote(p *skepv1.IdentityProvider) *remote {
	v.mu.Lock()
	defer v.mu.Unlock()
	if r := v.providers[p.GetName()]; r != nil && proto.Equal(r.spec, p) {
		return r
	}
	if v.providers == nil {
		v.providers = map[string]*remote{}
	}
	r := &remote{spec: p, client: NewClient(p), signIns: newSignInClient(p)}
	v.providers[p.GetName()] = r
	return r
}

func (r *remote) discover(ctx context.Context, now time.Time) (*oidc.Provider, error) {
	_, err, _ := r.discovery.Do("", func() (any, error) {
		if cached := r.cached.Load(); cached != nil && now.Before(cached.expires) {
			return nil, nil
		}
		// Other callers share the result, so one that disconnects must not cancel it. The client has a timeout.
		provider, err := Discover(context.WithoutCancel(ctx), r.client, r.spec.GetIssuer())
		if err == nil {
			r.cached.Store(&discovered{provider: provider, expires: now.Add(keysLife)})
		}
		return nil, err
	})
	if err != nil {
		return nil, err
	}
	return r.cached.Load().provider, nil
}

func explain(p *skepv1.IdentityProvider, err error) error {
	if expired, ok := errors.AsType[*oidc.TokenExpiredError](err); ok {
		return model.Errorf(model.Denied, "the token expired at %s: get a new one", expired.Expiry.UTC().Format(time.RFC3339))
	}
	if strings.HasPrefix(err.Error(), "failed to verify signature: fetching keys") { // go-oidc has no type for it
		return unreachable(p)
	}
	return model.Errorf(model.Denied, "the token is not valid (%#.200q): get an ID token from provider %s", err.Error(), p.GetName())
}

func unreachable(p *skepv1.IdentityProvider) error { return unavailable(p, "cannot read the keys") }

func unavailable(p *skepv1.IdentityProvider, failure string) error {
	return model.Errorf(model.Unavailable, "the swarm %s of provider %s: "+
		"try again later, or have an admin run `skep sso ls --check`", failure, p.GetName())
}
