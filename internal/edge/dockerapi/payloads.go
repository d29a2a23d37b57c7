package dockerapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) payloadRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /secrets", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.onLeader(listSecrets)},
		{Pattern: "GET /secrets/{id}", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.onLeader(getSecret)},
		{
			Pattern: "POST /secrets/create", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "created secret", Handler: a.onLeader(createSecret),
		},
		{
			Pattern: "POST /secrets/{id}/update", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "updated secret", Handler: a.onLeader(updateSecret),
		},
		{
			Pattern: "DELETE /secrets/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "removed secret", Handler: a.onLeader(removeSecret),
		},
		{Pattern: "GET /configs", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.onLeader(listConfigs)},
		{Pattern: "GET /configs/{id}", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.onLeader(getConfig)},
		{
			Pattern: "POST /configs/create", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "created config", Handler: a.onLeader(createConfig),
		},
		{
			Pattern: "POST /configs/{id}/update", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "updated config", Handler: a.onLeader(updateConfig),
		},
		{
			Pattern: "DELETE /configs/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "removed config", Handler: a.onLeader(removeConfig),
		},
	}
}

func listSecrets(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "name", "names", "id", "label")
	if err != nil {
		return err
	}
	resp, err := c.ListSecrets(ctx, &api.ListSecretsRequest{Filters: &api.ListSecretsRequest_Filters{
		Names: f["names"], NamePrefixes: f["name"], IdPrefixes: f["id"], Labels: labelMap(f["label"]),
	}})
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, all(shownTo(ctx, resp).GetSecrets(), convert.DockerSecret))
}

func getSecret(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	s, err := cluster.FindSecret(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, convert.DockerSecret(shownTo(ctx, s)))
}

// checkTemplating rejects templating for API versions before 1.37.
func checkTemplating(r *http.Request, templating *swarm.Driver) error {
	if templating != nil && httpapi.RequestVersion(r).Before(37) {
		return model.Errorf(model.Invalid, "templating is not supported on the specified API version %d.%d",
			httpapi.RequestVersion(r).Major, httpapi.RequestVersion(r).Minor)
	}
	return nil
}

func createSecret(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var spec swarm.SecretSpec
	if err := httpapi.ReadJSON(w, r, &spec); err != nil {
		return err
	}
	authz.SetObject(r.Context(), spec.Name)
	if err := checkTemplating(r, spec.Templating); err != nil {
		return err
	}
	auditChange(r, nil, convert.StoreSecretSpec(spec))
	resp, err := c.CreateSecret(ctx, &api.CreateSecretRequest{Spec: convert.StoreSecretSpec(spec)})
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusCreated, swarm.SecretCreateResponse{ID: resp.GetSecret().GetId()})
}

func updateSecret(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var spec swarm.SecretSpec
	if err := httpapi.ReadJSON(w, r, &spec); err != nil {
		return err
	}
	version, err := versionQuery(r, "secret")
	if err != nil {
		return err
	}
	s, err := cluster.FindSecret(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	authz.SetObject(r.Context(), s.GetSpec().GetAnnotations().GetName())
	auditChange(r, s.GetSpec(), convert.StoreSecretSpec(spec))
	_, err = c.UpdateSecret(ctx, &api.UpdateSecretRequest{SecretId: s.GetId(), SecretVersion: version, Spec: convert.StoreSecretSpec(spec)})
	return err
}

func removeSecret(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	s, err := cluster.FindSecret(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	authz.SetObject(r.Context(), s.GetSpec().GetAnnotations().GetName())
	if _, err := c.RemoveSecret(ctx, &api.RemoveSecretRequest{SecretId: s.GetId()}); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusNoContent)
}

func listConfigs(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "name", "id", "label")
	if err != nil {
		return err
	}
	resp, err := c.ListConfigs(ctx, &api.ListConfigsRequest{Filters: &api.ListConfigsRequest_Filters{
		NamePrefixes: f["name"], IdPrefixes: f["id"], Labels: labelMap(f["label"]),
	}})
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, all(shownTo(ctx, resp).GetConfigs(), convert.DockerConfig))
}

func getConfig(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	config, err := cluster.FindConfig(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, convert.DockerConfig(shownTo(ctx, config)))
}

func createConfig(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var spec swarm.ConfigSpec
	if err := httpapi.ReadJSON(w, r, &spec); err != nil {
		return err
	}
	authz.SetObject(r.Context(), spec.Name)
	if err := checkTemplating(r, spec.Templating); err != nil {
		return err
	}
	auditChange(r, nil, convert.StoreConfigSpec(spec))
	resp, err := c.CreateConfig(ctx, &api.CreateConfigRequest{Spec: convert.StoreConfigSpec(spec)})
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusCreated, swarm.ConfigCreateResponse{ID: resp.GetConfig().GetId()})
}

func updateConfig(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var spec swarm.ConfigSpec
	if err := httpapi.ReadJSON(w, r, &spec); err != nil {
		return err
	}
	version, err := versionQuery(r, "config")
	if err != nil {
		return err
	}
	config, err := cluster.FindConfig(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	authz.SetObject(r.Context(), config.GetSpec().GetAnnotations().GetName())
	if spec.Data == nil { // the content stays
		config.GetSpec().Data = nil
	}
	auditChange(r, config.GetSpec(), convert.StoreConfigSpec(spec))
	_, err = c.UpdateConfig(ctx, &api.UpdateConfigRequest{
		ConfigId: config.GetId(), ConfigVersion: version, Spec: convert.StoreConfigSpec(spec),
	})
	return err
}

func removeConfig(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	config, err := cluster.FindConfig(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	authz.SetObject(r.Context(), config.GetSpec().GetAnnotations().GetName())
	if _, err := c.RemoveConfig(ctx, &api.RemoveConfigRequest{ConfigId: config.GetId()}); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusNoContent)
}
