package dockerapi

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// auditChange records how a request changes a spec that refers to no networks.
func auditChange[M proto.Message](r *http.Request, old, spec M, notes ...string) {
	summary := redact.ObjectChanges(old, spec, func(id string) string { return id })
	authz.SetChange(r.Context(), strings.Trim(strings.Join(append(notes, summary), "; "), "; "))
}

// auditService records how a request changes a service. old is nil for a new one.
func (a *API) auditService(ctx context.Context, old, spec *api.ServiceSpec) {
	s := store.Empty()
	if cursor, err := a.manager.Follow(); err == nil {
		s = cursor.Snapshot()
	}
	network := func(id string) string { return cmp.Or(s.Network(id).GetSpec().GetAnnotations().GetName(), id) }
	if old != nil {
		old, spec = specdiff.Normal(old), specdiff.Normal(spec)
	}
	authz.SetChange(ctx, cmp.Or(redact.ObjectChanges(old, spec, network), "no settings"))
}

// noteReferences lists the objects that a requested service refers to for the audit log.
func noteReferences(ctx context.Context, spec *api.ServiceSpec) {
	for _, n := range spec.GetTask().GetNetworks() {
		authz.Refers(ctx, model.Networks, n.GetTarget())
	}
	for _, ref := range spec.GetTask().GetContainer().GetSecrets() {
		authz.Refers(ctx, model.Secrets, ref.GetSecretName())
	}
	for _, ref := range spec.GetTask().GetContainer().GetConfigs() {
		authz.Refers(ctx, model.Configs, ref.GetConfigName())
	}
}

// annotateElsewhere extends a node's annotation of a route with the service of a container on another node.
func (a *API) annotateElsewhere(route httpapi.Route) func(*http.Request) {
	if route.Annotate == nil {
		return nil
	}
	return func(r *http.Request) {
		if at, ok := a.execs.find(r.PathValue("id")); ok {
			authz.SetService(r.Context(), at.service)
		}
		if cursor, err := a.manager.Follow(); err == nil && r.PathValue("name") != "" {
			t, _ := findContainer(cursor.Snapshot(), r.PathValue("name"), true) // the handler reports an ambiguous name
			authz.SetService(r.Context(), t.GetServiceAnnotations().GetName())
		}
		route.Annotate(r)
		// A name may mean another container among those that the caller sees.
		if view := authz.ViewOf(r.Context()); view != nil && r.PathValue("name") != "" {
			if t, _ := findContainer(view.State, r.PathValue("name"), true); t != nil {
				authz.SetService(r.Context(), t.GetServiceAnnotations().GetName())
			}
		}
	}
}
