package skepapi

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) historyEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/pause", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "paused the update of service",
			Doc:     "Pauses the update of a service, or the schedule of a job.",
		}, pause),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/resume", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "resumed the update of service",
			Doc:     "Resumes a paused update or schedule.",
			Query:   []Param{{"force", Boolean, "With `true`, also stop waiting for slots that are down or have failed."}},
		}, resume),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/services/{id}/rollout", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Returns the current rollout of a service, or a recent one, and the state of the service's tasks.",
			Query: []Param{
				{"rollout", Integer, "The ID of the rollout."},
				{"version", Integer, "Selects the rollout that followed the update which was sent with this version of the service."},
			},
		}, serviceRollout),
		a.watchRolloutsEndpoint(),
		a.awaitEndpoint(),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/services/{id}/history", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Lists the revisions of a service with their authors, as `skep history`.",
			Query: []Param{
				{"from", Integer, "With `to`, also compare these revisions."},
				{"to", Integer, "See `from`."},
			},
		}, serviceHistory),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/return", Deploys: true, Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "rolled back service",
			Doc:     "Rolls a service back to a revision, if its images still exist.",
			Query: []Param{
				{"revision", Integer, "The revision; by default the last release that has worked."},
				{"accept", Boolean, "With `true`, also roll back the settings that protect or hold data."},
				{"keep-replicas", Boolean, "With `true`, services that were scaled keep their number of tasks, as without `revision`."},
				{"secrets", Boolean, "With `true`, also restore the values of secrets."},
				{"timeout", Integer, "The milliseconds after which the verdict is a timeout; by default five minutes."},
				{"version", Integer, "Fail unless the service still has this version."},
				{"dry-run", Boolean, "With `true`, only return the plan."},
			},
		}, a.rollBackService),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/stacks/{name}/history", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Lists the revisions of a stack with their authors.",
		}, skepv1.NewHistoryClient, skepv1.HistoryClient.ListStackRevisions, func(r *http.Request, req *skepv1.ListStackRevisionsRequest) {
			req.Stack = r.PathValue("name")
		}),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/return", Deploys: true, Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "rolled back stack",
			Doc:     "Rolls a stack back to a revision, if its plan passes and its images still exist.",
			Query: []Param{
				{"revision", Integer, "The revision; by default the last release that has worked."},
				{"accept", Boolean, "With `true`, also roll back the settings that protect or hold data."},
				{"keep-replicas", Boolean, "With `true`, services that were scaled keep their number of tasks, as without `revision`."},
				{"secrets", Boolean, "With `true`, also restore the values of secrets."},
				{"timeout", Integer, "The milliseconds after which the verdict is a timeout; by default five minutes."},
				{"jobs", Boolean, "With `true`, also restore the jobs and migrations, which runs them."},
				{"plan", String, "Fail unless the plan still has this ID."},
				{"dry-run", Boolean, "With `true`, only return the plan."},
			},
		}, a.rollBackStack),
	}
}

func pause(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.SetPausedResponse, error) {
	return setPaused(ctx, leader, r, true)
}

func resume(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.SetPausedResponse, error) {
	return setPaused(ctx, leader, r, false)
}

func setPaused(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, paused bool) (*skepv1.SetPausedResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	if workload.Scheduled(service.GetSpec()) {
		authz.SetChange(r.Context(), "its schedule")
	}
	req := &skepv1.SetPausedRequest{ServiceId: service.GetId(), Paused: paused, Force: !paused && r.URL.Query().Get("force") == "true"}
	if req.GetForce() {
		authz.SetChange(r.Context(), "without the availability check")
	}
	return skepv1.NewHistoryClient(leader).SetPaused(ctx, req)
}

func serviceRollout(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.RolloutProgress, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	req := &skepv1.GetRolloutRequest{ServiceId: service.GetId()}
	if err := readNumbers(r, map[string]*uint64{"rollout": &req.Id, "version": &req.ServiceVersion}); err != nil {
		return nil, err
	}
	return skepv1.NewHistoryClient(leader).GetRollout(ctx, req)
}

func serviceHistory(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.ListRevisionsResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	req := &skepv1.ListRevisionsRequest{ServiceId: service.GetId()}
	if err := readNumbers(r, map[string]*uint64{"from": &req.From, "to": &req.To}); err != nil {
		return nil, err
	}
	return skepv1.NewHistoryClient(leader).ListRevisions(ctx, req)
}

func (a *API) rollBackService(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.ReturnToResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	req := &skepv1.ReturnToRequest{ServiceId: service.GetId(), DryRun: true}
	if err := readNumbers(r, map[string]*uint64{"revision": &req.Number, "version": &req.ServiceVersion}); err != nil {
		return nil, err
	}
	req.Options, err = rollbackOptions(r)
	if err != nil {
		return nil, err
	}
	history, dryRun := skepv1.NewHistoryClient(leader), r.URL.Query().Get("dry-run") == "true"
	authz.SetDryRun(r.Context(), dryRun)
	resp, err := history.ReturnTo(ctx, req)
	if err != nil {
		return nil, err
	}
	refused := planRefusal(resp.GetPlan()) != nil // the rollback itself returns that error, with its status
	a.Images.CheckPlan(ctx, api.NewControlClient(leader), resp.GetPlan(), !dryRun)
	auditPlan(r, fmt.Sprintf("revision: %d", resp.GetNumber()), resp.GetPlan())
	if dryRun {
		return resp, nil
	}
	if err := planRefusal(resp.GetPlan()); err != nil && !refused {
		return nil, err
	}
	req.Options.KeepReplicas = req.GetOptions().GetKeepReplicas() || req.GetNumber() == 0
	req.Number, req.DryRun = resp.GetNumber(), false
	return history.ReturnTo(ctx, req)
}

func (a *API) rollBackStack(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.ReturnStackToResponse, error) {
	options, err := rollbackOptions(r)
	if err != nil {
		return nil, err
	}
	req := &skepv1.ReturnStackToRequest{Stack: r.PathValue("name"), PlanId: r.URL.Query().Get("plan"), DryRun: true, Options: options}
	if err := readNumbers(r, map[string]*uint64{"revision": &req.Number}); err != nil {
		return nil, err
	}
	history, dryRun := skepv1.NewHistoryClient(leader), r.URL.Query().Get("dry-run") == "true"
	authz.SetDryRun(r.Context(), dryRun)
	resp, err := history.ReturnStackTo(ctx, req)
	if err != nil {
		return nil, err
	}
	a.Images.CheckPlan(ctx, api.NewControlClient(leader), resp.GetPlan(), !dryRun)
	auditPlan(r, fmt.Sprintf("revision: %d", resp.GetNumber()), resp.GetPlan())
	if dryRun {
		return resp, nil
	}
	if err := planRefusal(resp.GetPlan()); err != nil {
		return nil, err
	}
	req.Options.KeepReplicas = req.GetOptions().GetKeepReplicas() || req.GetNumber() == 0
	req.Number, req.DryRun = resp.GetNumber(), false
	return history.ReturnStackTo(ctx, req)
}

func rollbackOptions(r *http.Request) (*skepv1.RollbackOptions, error) {
	options := &skepv1.RollbackOptions{
		Secrets: httpapi.Bool(r, "secrets"), Jobs: httpapi.Bool(r, "jobs"), Accept: httpapi.Bool(r, "accept"),
		KeepReplicas: httpapi.Bool(r, "keep-replicas"),
	}
	var millis uint64
	if err := readNumbers(r, map[string]*uint64{"timeout": &millis}); err != nil || millis == 0 {
		return options, err
	}
	options.Timeout = durationpb.New(time.Duration(min(millis, math.MaxInt32)) * time.Millisecond)
	return options, nil
}

// planRefusal returns the error for the first refused step of a plan, or nil.
func planRefusal(plan *skepv1.StackPlan) error {
	for _, step := range plan.GetSteps() {
		if step.GetAction() == specdiff.PlanRefuse {
			return model.Errorf(model.Precondition, "the swarm refuses %s %s, and nothing was changed: %s",
				step.GetKind(), step.GetName(), step.GetRefusal())
		}
	}
	return nil
}

// readNumbers reads parameters of the query that are numbers, if they are there.
func readNumbers(r *http.Request, values map[string]*uint64) (err error) {
	for name, value := range values {
		if text := r.URL.Query().Get(name); text != "" {
			*value, err = strconv.ParseUint(text, 10, 64)
			if err != nil {
				return model.Errorf(model.Invalid, "%s must be a number, not %q", name, text)
			}
		}
	}
	return nil
}
