package authz

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// A scoped caller gets "not found" or an empty list for the objects of other stacks. The audit log records such an
// attempt as refused.

// objectRef is an object that a request names, by name or ID.
type objectRef struct {
	table model.Table
	typed string
}

// Refers notes an object that the body of a request names. If the request fails with an error that quotes the name, and
// the object is outside the caller's scope, the audit log says so.
func Refers(ctx context.Context, table model.Table, typed string) {
	if c := callOf(ctx); typed != "" {
		c.references = append(c.references, objectRef{table, typed})
	}
}

// foreignReference describes an object outside the view that the error of a request quotes, or returns "".
func (v *View) foreignReference(references []objectRef, failed error) string {
	for _, ref := range references {
		if failed != nil && strings.Contains(failed.Error(), ref.typed) {
			if found := v.hidden(ref.table, ref.typed); found != "" {
				return found
			}
		}
	}
	return ""
}

// foreign describes an object outside the view that the path or the query of a finished request names, or returns "".
func (v *View) foreign(r *http.Request, route *httpapi.Route, failed error) string {
	if failed == nil && route.Method() != http.MethodGet {
		return ""
	}
	kind, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(route.Path(), "/skep/v1"), "/"), "/")
	typed := r.PathValue("id") + r.PathValue("name")
	if kind == "volumes" && failed != nil { // Skep's routes name the volume in the body
		typed = cmp.Or(typed, recordOf(r.Context()).Object)
	}
	if typed != "" && (failed != nil || kind == "stacks") {
		if found := v.hiddenOfKind(kind, typed); found != "" {
			return found
		}
	}
	return v.foreignInQuery(r, kind)
}

// foreignInQuery is foreign for the parameters and filters of a request.
func (v *View) foreignInQuery(r *http.Request, kind string) string {
	query := r.URL.Query()
	filters, _ := httpapi.ParseFilters(query.Get("filters")) // the handler has reported a malformed one
	stacks := slices.Concat(query["stack"], query["of"])
	for _, label := range filters["label"] {
		if stack, ok := strings.CutPrefix(label, stackname.Label+"="); ok {
			stacks = append(stacks, stack)
		}
	}
	targets := slices.Concat(query["target"], query["of"])
	for _, asked := range []struct {
		kind  string
		names []string
	}{
		{kind, slices.Concat(filters["name"], filters["names"], filters["id"])},
		{"services", slices.Concat(targets, query["service"], filters["service"])},
		{"tasks", slices.Concat(targets, query["task"])},
		{"stacks", stacks},
	} {
		for _, typed := range asked.names {
			if found := v.hiddenOfKind(asked.kind, typed); found != "" {
				return found
			}
		}
	}
	return ""
}

// hiddenOfKind is hidden for the objects below a first segment of the API's paths.
func (v *View) hiddenOfKind(kind, typed string) string {
	switch kind {
	case "services":
		return v.hidden(model.Services, typed)
	case "secrets":
		return v.hidden(model.Secrets, typed)
	case "configs":
		return v.hidden(model.Configs, typed)
	case "networks":
		return v.hidden(model.Networks, typed)
	case "tasks", "containers":
		return v.hiddenTask(typed)
	case "volumes": // they are on the nodes, so only the name is known
		if !v.Scope.Holds(typed) && stackname.Owner(typed, users.Stacks(v.State)) != "" {
			return "volume " + typed
		}
	case "stacks":
		for s := range v.State.Whole().ServicesOfStack(typed) {
			if stackname.Same(stackname.OfService(s.GetSpec().GetAnnotations()), typed) && typed != "" && !v.Scope.Holds(typed+"_x") {
				return "stack " + typed
			}
		}
	}
	return ""
}

// shortID is the length to which clients abbreviate IDs. Shorter prefixes would match objects by chance.
const shortID = 12

// hidden describes the object with a name or ID if it is outside the view, or returns "".
func (v *View) hidden(table model.Table, typed string) string {
	whole := v.State.Whole()
	o := whole.Get(table, typed)
	if o == nil {
		o = whole.Get(table, whole.IDByName(table, typed))
	}
	if o == nil && len(typed) >= shortID {
		for candidate := range whole.WithIDPrefix(table, typed) {
			o = candidate
		}
	}
	if o == nil || v.State.Sees(o) {
		return ""
	}
	return table.String() + " " + model.NameOf(o)
}

// hiddenTask is hidden for a task or its container.
func (v *View) hiddenTask(typed string) string {
	names := func(t *api.Task) bool {
		name := model.TaskName(t)
		return name == typed || name == typed+"."+t.GetId() || len(typed) >= shortID &&
			(strings.HasPrefix(t.GetId(), typed) || strings.HasPrefix(t.GetStatus().GetContainer().GetContainerId(), typed))
	}
	for t := range v.State.Whole().Tasks() {
		if names(t) && !v.State.Sees(t) {
			return "task " + model.TaskName(t)
		}
	}
	return ""
}
