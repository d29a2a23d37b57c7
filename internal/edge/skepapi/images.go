package skepapi

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
)

func (a *API) imageEndpoints() []Endpoint {
	return []Endpoint{
		a.buildFilesEndpoint(),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/trust", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the rules that require signed images, and the services that they reject.",
		}, skepv1.NewTrustClient, skepv1.TrustClient.ListTrust, nil),
		handle(Endpoint{
			Pattern: "POST /skep/v1/trust", Role: users.Admin, MaxBody: keysBody,
			Summary: "changed the signature rule for",
			Doc:     "Changes the signature rule for some images.",
		}, a.changeTrust),
		handle(Endpoint{
			Pattern: "GET /skep/v1/trust/check", Role: users.Operator, Scope: httpapi.Filtered,
			Doc: "Reports whether an image is signed as its rule requires.",
			Query: []Param{
				{"image", String, "The image. Required."},
				{"stack", String, "Also apply the rules for this stack and its team. For a scoped user, the default is the first stack."},
			},
		}, a.checkImage),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/registries", Role: users.Auditor,
			Summary: "listed the registry credentials",
			Doc:     "Lists the registries that the swarm has credentials for.",
		}, skepv1.NewRegistriesClient, skepv1.RegistriesClient.ListLogins, nil),
		handle(Endpoint{
			Pattern: "POST /skep/v1/registries", Role: users.Admin, MaxBody: mediumBody,
			Summary: "stored registry credentials",
			Doc:     "Stores credentials for a registry, once the registry has accepted them.",
			Query:   []Param{{"unchecked", Boolean, "Do not ask the registry."}},
		}, a.setLogin),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/registries/{registry}", Role: users.Admin,
			Summary: "removed registry credentials",
			Doc:     "Deletes the credentials for a registry.",
			Query:   []Param{{"stack", String, "The stack that the credentials are for."}},
		}, skepv1.NewRegistriesClient, skepv1.RegistriesClient.RemoveLogin, func(r *http.Request, req *skepv1.RemoveLoginRequest) {
			req.Registry, req.Stack = r.PathValue("registry"), r.URL.Query().Get("stack")
			auditBody(r, req)
		}),
	}
}

// changeTrust first fetches the signatures of the service images that the rule covers, so that their tasks can still
// start.
func (a *API) changeTrust(r *http.Request, req *skepv1.ChangeTrustRequest) (*skepv1.ListTrustResponse, error) {
	pattern, err := signatures.Pattern(req.GetImages())
	if err != nil {
		return nil, err
	}
	authz.SetObject(r.Context(), pattern)
	keys := redact.Describe(&skepv1.ChangeTrustRequest{Keys: req.GetKeys(), Team: req.GetTeam(), Stack: req.GetStack(), Warn: req.GetWarn()})
	authz.SetChange(r.Context(), strings.TrimSpace(strings.ToLower(req.GetChange().String())+" "+keys))
	leader, err := a.Manager.Conn()
	if err != nil {
		return nil, err
	}
	services, err := api.NewControlClient(leader).ListServices(r.Context(), new(api.ListServicesRequest))
	if err != nil {
		return nil, err
	}
	var warnings []string
	req.Found, warnings = a.Images.SignaturesFor(r.Context(), services.GetServices(), pattern)
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	list, err := skepv1.NewTrustClient(leader).ChangeTrust(ctx, req)
	if err != nil {
		return nil, err
	}
	list.Warnings = warnings
	return list, nil
}

func (a *API) checkImage(r *http.Request, _ *noBody) (*skepv1.ImageVerdict, error) {
	image := r.URL.Query().Get("image")
	if image == "" {
		return nil, model.Invalidf("name an image")
	}
	authz.SetObject(r.Context(), image)
	service := ""
	if stack := r.URL.Query().Get("stack"); stack != "" {
		service = stack + "_*"
	}
	if view := authz.ViewOf(r.Context()); view != nil {
		service = cmp.Or(service, view.Scope.Stacks()[0]+"_*")
		if !view.Scope.Holds(service) {
			return nil, model.NotFoundError("stack", r.URL.Query().Get("stack"))
		}
	}
	return a.Images.Verdict(r.Context(), service, image, imageresolve.RequestOf(r))
}

func (a *API) setLogin(r *http.Request, l *skepv1.RegistryLogin) (*skepv1.SetLoginResponse, error) {
	authz.SetObject(r.Context(), l.GetRegistry())
	unchecked, err := httpapi.StrictBool(r, "unchecked")
	if err != nil {
		return nil, err
	}
	registries, err := cluster.Client(a.Manager, skepv1.NewRegistriesClient)
	if err != nil {
		return nil, err // fail before the password is sent anywhere
	}
	if !unchecked {
		auth := registry.AuthConfig{Username: l.GetUsername(), Password: l.GetPassword(), ServerAddress: l.GetRegistry()}
		err := a.Images.VerifyLogin(r.Context(), auth)
		if model.KindOf(err) == model.Denied {
			return nil, httpapi.Errorf(http.StatusUnauthorized, "%v", err)
		}
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	return registries.SetLogin(ctx, &skepv1.SetLoginRequest{Login: l})
}
