package skepapi

import (
	"context"
	"net/http"
	"reflect"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/swarmlogs"
)

func (a *API) statusEndpoints() []Endpoint {
	return []Endpoint{
		forwardList(a, Endpoint{
			Pattern: "GET /skep/v1/overview", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Returns the health of the swarm, with its problems, nodes and services, as `skep status`.",
		}, skepv1.InsightClient.Overview, func(*http.Request, *skepv1.OverviewRequest) {}),
		forwardList(a, Endpoint{
			Pattern: "GET /skep/v1/services", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc:   "Lists the services with their health, images and ports, as `skep ls`.",
			Query: []Param{{"stack", String, "Only this stack."}},
		}, skepv1.InsightClient.SummarizeServices, func(r *http.Request, req *skepv1.SummarizeServicesRequest) {
			req.Stack = r.URL.Query().Get("stack")
		}),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/explain", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc:   "Returns the state of a service's tasks, or of one task, and the reasons for it.",
			Query: []Param{{"target", String, "The ID or name of a service or task. Required."}},
		}, explain),
		handle(Endpoint{
			Pattern: "GET /skep/v1/load", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Returns the resource usage of nodes and tasks, as `skep top`.",
			Query: []Param{
				{"service", String, "Only this service."},
				{"stack", String, "Only this stack."},
				{"node", String, "Only this node."},
				{"hour", Boolean, "Add the samples of the last hour."},
			},
		}, a.load),
		handle(Endpoint{
			Pattern: "GET /skep/v1/load/history", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Returns up to seven days of resource usage and requests, as `skep top --since`.",
			Query: []Param{
				{"service", String, "Only this service."},
				{"stack", String, "Only this stack."},
				{"node", String, "Only this node."},
				{"since", String, "An RFC 3339 time or seconds since 1970. The default is seven days ago."},
				{"until", String, "An RFC 3339 time or seconds since 1970. The default is now."},
			},
		}, a.usageHistory),
		{
			Pattern: "GET /skep/v1/logs", Role: users.Viewer, Scope: httpapi.Filtered, Produces: "application/x-ndjson",
			Response: reflect.TypeFor[client.LogLine](), Handler: swarmlogs.New(a.Manager).Serve,
			Doc: "Streams the log lines of all nodes in chronological order, one JSON value per line.",
			Query: []Param{
				{"of", List, "Names of services, stacks, tasks or nodes."},
				{"service", List, "Services."},
				{"stack", List, "Stacks."},
				{"task", List, "Tasks."},
				{"node", List, "Nodes."},
				{"since", String, "An RFC 3339 time or seconds since 1970."},
				{"until", String, "An RFC 3339 time or seconds since 1970."},
				{"tail", String, "Begin with this many last lines of each task, or `all`."},
				{"last", Integer, "Begin with this many last lines of all tasks together."},
				{"limit", Integer, "End after this many lines."},
				{"follow", Boolean, "Keep streaming new lines."},
				{"https", Boolean, "Read the access logs of the HTTPS router instead, for services and stacks."},
				{"withhttps", Boolean, "Add the access logs of the named services and stacks to the output of tasks."},
				{"stdout", Boolean, "Only standard output."},
				{"stderr", Boolean, "Only standard error."},
				{"find", String, "Only lines that contain this text."},
				{"regexp", Boolean, "`find` is a regular expression."},
				{"ignorecase", Boolean, "`find` ignores case."},
				{"context", Integer, "Lines to add before and after each match."},
				{"format", String, "`json` (default) or `text`."},
			},
		},
	}
}

// forwardList is forward for a response with a row for each service. It also offers the binary encoding, since JSON would
// take a third of the time in a large swarm.
func forwardList[Req any, Resp proto.Message](
	a *API, e Endpoint, rpc func(skepv1.InsightClient, context.Context, *Req, ...grpc.CallOption) (Resp, error),
	prepare func(r *http.Request, req *Req),
) Endpoint {
	e.Query = append(e.Query, Param{"format", String, "`json` (default) or `protobuf`."})
	e = forward(a, e, skepv1.NewInsightClient, rpc, prepare)
	serveJSON := e.Handler
	e.Handler = func(w http.ResponseWriter, r *http.Request) error {
		if r.URL.Query().Get("format") != "protobuf" {
			return serveJSON(w, r)
		}
		leader, err := a.Manager.Conn()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
		defer cancel()
		req := new(Req)
		prepare(r, req)
		resp, err := rpc(skepv1.NewInsightClient(leader), ctx, req)
		if err != nil {
			return err
		}
		return writeProtobuf(w, resp)
	}
	return e
}

func writeProtobuf(w http.ResponseWriter, m proto.Message) error {
	data, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/x-protobuf")
	_, err = w.Write(data) //nolint:gosec,nolintlint // not HTML; gosec reports it only in some runs
	return err
}

func explain(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.ExplainResponse, error) {
	target := r.URL.Query().Get("target")
	if target == "" {
		return nil, model.Invalidf("explain needs a target: the id or name of a service or task")
	}
	return skepv1.NewInsightClient(leader).Explain(ctx, &skepv1.ExplainRequest{Target: target})
}

// load asks the nodes directly, which any manager can do.
func (a *API) load(r *http.Request, _ *noBody) (*skepv1.LoadResponse, error) {
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	q := r.URL.Query()
	query := load.Query{Service: q.Get("service"), Stack: q.Get("stack"), Node: q.Get("node"), Hour: httpapi.Bool(r, "hour")}
	return load.Ask(r.Context(), cursor.Snapshot(), query, a.Manager.Reach)
}

// usageHistory asks the nodes directly, as load does.
func (a *API) usageHistory(r *http.Request, _ *noBody) (*skepv1.UsageHistory, error) {
	q := r.URL.Query()
	since, err := swarmlogs.Moment(q, "since")
	if err != nil {
		return nil, err
	}
	until, err := swarmlogs.Moment(q, "until")
	if err != nil {
		return nil, err
	}
	query := load.HistoryQuery{Service: q.Get("service"), Stack: q.Get("stack"), Node: q.Get("node"), Since: since.AsTime()}
	if until != nil {
		query.Until = until.AsTime()
	}
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	return load.History(r.Context(), cursor.Snapshot(), query, a.Manager.Reach)
}
