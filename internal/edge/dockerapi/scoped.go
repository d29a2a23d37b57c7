package dockerapi

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// visibleToScoped reports whether scoped callers see a network of this node. User-created ones are hidden.
func visibleToScoped(n network.Inspect) bool {
	return n.Scope == "swarm" || n.Name == gatewayNetwork || netspec.PredefinedNetwork(n.Name)
}

// serveScoped serves a single-container route to a scoped caller. Only the caller's tasks are searched, so the
// response does not reveal whether other containers exist.
func (a *API) serveScoped(w http.ResponseWriter, r *http.Request, s *authz.View, route *httpapi.Route) error {
	typed := r.PathValue("name")
	t, err := findContainer(s.State, typed, route.Pattern != "GET /containers/{name...}/json")
	switch {
	case err != nil:
		return err
	case t == nil:
		return docker.NoSuchContainer(typed)
	}
	if route.Scope == httpapi.OwnContainers {
		if err := admitEntry(w, r, s, t, route.Path()); err != nil {
			return err
		}
	}
	if t.GetNodeId() == a.swarm.Status().NodeID {
		r.SetPathValue("name", t.GetStatus().GetContainer().GetContainerId())
		return route.Handler(w, r)
	}
	return a.serveElsewhere(w, r, route, newPlace(s.State, t))
}

// admitEntry denies an operator entry to a container with host access, which only an admin can have created,
// and denies execs that are privileged or break the no-root rule.
func admitEntry(w http.ResponseWriter, r *http.Request, s *authz.View, t *api.Task, pattern string) error {
	if err := admitTask(s, t); err != nil {
		return err
	}
	if !strings.HasSuffix(pattern, "/exec") {
		return nil
	}
	var asked container.ExecCreateRequest
	if err := httpapi.ReadJSON(w, r, &asked); err != nil {
		return err
	}
	if asked.Privileged {
		return model.Errorf(model.Denied, "permission denied: a privileged command in container %s needs the role admin: leave out --privileged",
			model.TaskName(t))
	}
	if err := admitUser(s, t, asked.User); err != nil {
		return err
	}
	// The node gets exactly what was checked, however it would have decoded the original.
	data, err := json.Marshal(asked)
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(data)), int64(len(data))
	return err
}

// admitTask denies an operator entry to a task that has more rights than that operator.
func admitTask(s *authz.View, t *api.Task) error {
	return s.CheckEntry(&api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}, "container "+model.TaskName(t))
}

// admitUser denies an operator a command as root where the no-root rule applies.
func admitUser(s *authz.View, t *api.Task, user string) error {
	isRoot, _ := admissionrules.StartsAs(user)
	noRoot := admissionrules.Rule{Name: admissionrules.NoRoot}
	if isRoot && admissionrules.Of(s.State).Mode(noRoot, t.GetServiceAnnotations().GetName()) == admissionrules.Enforce {
		return model.Errorf(model.Denied, "permission denied: rule %s refuses a command as root in container %s: leave out --user",
			admissionrules.NoRoot, model.TaskName(t))
	}
	return nil
}
