package dockerapi

import (
	"context"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) taskRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /tasks", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.onLeader(listTasks)},
		{Pattern: "GET /tasks/{id}", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.onLeader(getTask)},
		{Pattern: "GET /tasks/{id}/logs", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.taskLogs},
	}
}

func listTasks(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "name", "id", "service", "node", "label", "desired-state", "runtime", "_up-to-date")
	if err != nil {
		return err
	}
	filters, err := taskFilters(ctx, c, f)
	if err != nil {
		return err
	}
	resp, err := c.ListTasks(ctx, &api.ListTasksRequest{Filters: filters})
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, all(resp.GetTasks(), func(t *api.Task) swarm.Task { return taskFor(ctx, t) }))
}

func taskFilters(ctx context.Context, c api.ControlClient, f httpapi.Filters) (*api.ListTasksRequest_Filters, error) {
	filters := &api.ListTasksRequest_Filters{
		NamePrefixes: f["name"], IdPrefixes: f["id"], Labels: labelMap(f["label"]), Runtimes: f["runtime"],
		UpToDate: f.Has("_up-to-date"),
	}
	if len(filters.Runtimes) == 0 && !f.Has("service") { // the tasks of a plugin service are listed when it is named
		filters.Runtimes = []string{string(swarm.RuntimeContainer)}
	}
	for _, typed := range f["service"] {
		s, err := cluster.FindService(ctx, c, typed, false)
		if err != nil {
			return nil, err
		}
		filters.ServiceIds = append(filters.ServiceIds, s.GetId())
	}
	for _, typed := range f["node"] {
		n, err := cluster.FindNode(ctx, c, typed)
		if err != nil {
			return nil, err
		}
		filters.NodeIds = append(filters.NodeIds, n.GetId())
	}
	for _, state := range f["desired-state"] {
		v, ok := api.TaskState_value[strings.ToUpper(state)]
		if !ok {
			return nil, model.Errorf(model.Internal, "Invalid desired-state filter: '%s'", state)
		}
		filters.DesiredStates = append(filters.DesiredStates, api.TaskState(v))
	}
	return filters, nil
}

func getTask(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	t, err := cluster.FindTask(ctx, c, r.PathValue("id"))
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, taskFor(ctx, t))
}
