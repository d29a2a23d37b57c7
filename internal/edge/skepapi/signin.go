package skepapi

import (
	"context"
	"net/http"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// The bounds of a request to sign in, which anyone can send.
const (
	signInBody        = 32 << 10
	signInReadTimeout = 10 * time.Second
)

func (a *API) signInEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/sso", Role: users.Auditor,
			Summary: "listed the identity providers",
			Doc:     "Lists the identity providers and their users.",
			Query:   []Param{{"check", Boolean, "Have the leader contact each provider."}},
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.ListProviders, func(r *http.Request, req *skepv1.ListProvidersRequest) {
			req.Check = httpapi.Bool(r, "check")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/sso", Role: users.Admin, MaxBody: mediumBody,
			Summary: "added identity provider",
			Doc:     "Adds or replaces an OpenID Connect provider. With has_secret and no client_secret, the same client keeps its secret.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.AddProvider, func(r *http.Request, req *skepv1.AddProviderRequest) {
			authz.SetObject(r.Context(), req.GetProvider().GetName())
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/sso/{name}", Role: users.Admin,
			Summary: "removed identity provider",
			Doc:     "Removes an identity provider that has no users.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.RemoveProvider, func(r *http.Request, req *skepv1.RemoveProviderRequest) {
			req.Name = r.PathValue("name")
		}),
		withReadTimeout(onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/login", Public: true, MaxBody: signInBody,
			Summary: "signed in as user",
			Doc:     "Exchanges an ID token or a code for a user's certificate. It needs no client certificate, and is rate-limited.",
		}, a.signIn)),
	}
}

// withReadTimeout keeps a client from holding a connection by sending its body slowly.
func withReadTimeout(e Endpoint) Endpoint {
	serve := e.Handler
	e.Handler = func(w http.ResponseWriter, r *http.Request) error {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(signInReadTimeout)) // a call in this process has no connection
		return serve(w, r)
	}
	return e
}

func (a *API) signIn(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.SignInRequest,
) (*skepv1.SignInResponse, error) {
	authz.SetObject(r.Context(), req.GetUser())
	authz.SetChange(r.Context(), "") // instead of text that an anonymous caller chose
	resp, err := skepv1.NewPeopleClient(leader).SignIn(ctx, req)
	if err != nil {
		return nil, err
	}
	authz.SetCaller(r, users.Who(resp.GetUser(), resp.GetIdentity()), resp.GetRole())
	a.awaitSession(ctx, resp)
	return resp, nil
}

// awaitSession waits until this manager knows a new certificate, which the client presents next. The certificate is valid
// even if that takes too long.
func (a *API) awaitSession(ctx context.Context, resp *skepv1.SignInResponse) {
	ctx, cancel := context.WithTimeout(ctx, servingWait)
	defer cancel()
	cursor, err := a.Manager.Follow()
	for err == nil {
		if s := cursor.Snapshot(); users.SessionOf(s, users.Find(s, resp.GetUser()), resp.GetDigest()) != nil {
			return
		}
		_, _, err = cursor.Next(ctx)
	}
}
