package skepapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// maxOrderWait bounds the wait for a new order.
const maxOrderWait = 5 * time.Minute

func (a *API) gitEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/git", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc:   "Lists the stacks that follow a git branch, as `skep git ls`.",
			Query: []Param{{"stack", String, "Only this stack."}},
		}, skepv1.NewGitClient, skepv1.GitClient.ListGit, func(r *http.Request, req *skepv1.ListGitRequest) {
			req.Stack = r.URL.Query().Get("stack")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/git", Role: users.Admin, MaxBody: mediumBody,
			Summary: "set the git branch of stack",
			Doc:     "Connects a stack to a git branch, or changes that connection, and requests a check.",
		}, skepv1.NewGitClient, skepv1.GitClient.PutGit, func(r *http.Request, req *skepv1.PutGitRequest) {
			authz.SetObject(r.Context(), gitsource.HideUsers(req.GetSource().GetStack())) // the arguments may be swapped
			if gitsource.Normalize(req.GetSource()) != nil {                              // the URL may have a password
				authz.SetChange(r.Context(), "")
				return
			}
			public := proto.CloneOf(req)
			public.Source = gitsource.PublicSource(req.GetSource())
			auditBody(r, public)
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/git/{name}/rotate", Role: users.Admin, MaxBody: mediumBody,
			Summary: "replaced the git credential of stack",
			Doc:     "Replaces the token or the deploy key of a stack and keeps its settings, as `skep git rotate`.",
		}, skepv1.NewGitClient, skepv1.GitClient.RotateGit, func(r *http.Request, req *skepv1.RotateGitRequest) {
			req.Stack = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/git/{name}", Role: users.Admin,
			Summary: "removed the git branch of stack",
			Doc:     "Disconnects a stack from its branch, and deletes the credentials and the job. The stack keeps running.",
		}, skepv1.NewGitClient, skepv1.GitClient.RemoveGit, func(r *http.Request, req *skepv1.RemoveGitRequest) {
			req.Stack = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/git/{name}/control", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "changed the git checks of stack",
			Doc:     "Requests a check or a plan of a stack's branch, accepts a held commit, applies the variables, or changes a setting.",
		}, skepv1.NewGitClient, skepv1.GitClient.ControlGit, func(r *http.Request, req *skepv1.ControlGitRequest) {
			req.Stack = r.PathValue("name")
			authz.SetChange(r.Context(), describeControl(req))
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/git/{name}/hook", Role: users.Admin,
			Summary: "changed the webhook of stack",
			Doc:     "Replaces the webhook of a stack by one whose secret has a digest, or removes it, as `skep git hook`.",
		}, skepv1.NewGitClient, skepv1.GitClient.SetGitHook, func(r *http.Request, req *skepv1.SetGitHookRequest) {
			req.Stack = r.PathValue("name")
			authz.SetChange(r.Context(), fmt.Sprint("enabled: ", req.GetDigest() != ""))
		}),
		handle(Endpoint{
			Pattern: "GET /skep/v1/git/{name}/order", Role: users.Operator, Scope: httpapi.Filtered,
			Doc: "Returns the settings and credentials of a stack's git job, and can wait for a change. Only that job may call it.",
			Query: []Param{
				{"after", String, "Wait while the version is this one."},
				{"timeout", Integer, "The longest wait in milliseconds, up to five minutes."},
			},
		}, a.awaitGitOrder),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/git/{name}/status", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: gitsource.MaxStatusBytes,
			Summary: "reported the git status of stack",
			Doc:     "Stores the status of a stack's git job. Only that job may call it.",
		}, skepv1.NewGitClient, skepv1.GitClient.ReportGit, func(r *http.Request, req *skepv1.ReportGitRequest) {
			req.Stack = r.PathValue("name")
			authz.SetChange(r.Context(), "state: "+req.GetStatus().GetState().String()) // without the output
		}),
	}
}

// describeControl summarizes a request for the audit log.
func describeControl(req *skepv1.ControlGitRequest) string {
	switch {
	case req.GetApplyVariables():
		return "action: APPLY_VARIABLES"
	case req.RollsBack != nil && req.Protect != nil:
		return fmt.Sprintf("rolls_back: %t, protect: %t", req.GetRollsBack(), req.GetProtect())
	case req.RollsBack != nil:
		return fmt.Sprintf("rolls_back: %t", req.GetRollsBack())
	case req.Protect != nil:
		return fmt.Sprintf("protect: %t", req.GetProtect())
	case req.GetPlan():
		return "action: PLAN"
	case req.GetHold() != skepv1.ControlGitRequest_HOLD_UNCHANGED:
		return "action: " + req.GetHold().String()
	case req.GetAccept():
		return "action: " + req.GetAction().String() + ", accepting the held commit"
	}
	return "action: " + req.GetAction().String()
}

// awaitGitOrder reads this manager's replica. Tasks call the leader.
func (a *API) awaitGitOrder(r *http.Request, _ *noBody) (*skepv1.GitOrder, error) {
	timeout, err := readTimeout(r, maxOrderWait)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	for {
		order, err := gitsource.Order(cursor.Snapshot(), r.PathValue("name"), authz.CallerOf(ctx).Task)
		if err != nil || order.GetVersion() != r.URL.Query().Get("after") || ctx.Err() != nil {
			return order, err
		}
		for changed := false; !changed; {
			events, reset, err := cursor.Next(ctx)
			if err != nil && ctx.Err() == nil {
				return nil, err
			}
			changed = err != nil || reset || slices.ContainsFunc(events, gitsource.Records().Concerns)
		}
	}
}
