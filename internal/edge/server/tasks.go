package server

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// recheckEvery is how often a manager with an open request of a task checks that it still leads.
const recheckEvery = time.Second

// taskAPI serves the API to the sockets of tasks, on the leader.
type taskAPI struct {
	skepv1.UnimplementedTaskAPIServer

	server  *Server
	state   replica.State
	leading func() bool
}

// TaskAPI returns the service by which nodes pass on the requests of their tasks, for a manager with a state.
func (s *Server) TaskAPI(state replica.State, leading func() bool) skepv1.TaskAPIServer {
	return &taskAPI{server: s, state: state, leading: leading}
}

// Connect serves one request of a task.
func (t *taskAPI) Connect(call skepv1.TaskAPI_ConnectServer) error {
	first, err := call.Recv()
	if err != nil {
		return err
	}
	api := t.server.api.Load()
	if api == nil {
		return model.Errorf(model.Unavailable, "the leader is starting")
	}
	task, err := t.identify(call.Context(), first.GetId())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(call.Context())
	defer cancel(nil)
	s := &stream{ofTask: true, rights: func() (rights, error) { return t.rightsOf(task.ID), nil }}
	revoked, done := t.server.users.streams.watch(s, t.rightsOf(task.ID), 0)
	defer done()
	go func() { cancel(t.watch(ctx, revoked)) }()
	server := &http.Server{
		Handler: api, ReadHeaderTimeout: 10 * time.Second,
		BaseContext: func(net.Listener) context.Context {
			// The stream's context has the node's identity and metadata, which the task's calls must not inherit.
			return authz.WithRevoked(authz.WithTask(context.Background(), task), revoked) //nolint:forbidigo // requests end with their connection
		},
	}
	server.SetKeepAlivesEnabled(false)
	return tunnel.ServeTask(ctx, call, func(c *tunnel.Conn) {
		_ = server.Serve(httpapi.Single(c)) // it ends with the connection
	})
}

// identify returns a task if it is on the calling node, and audits the call otherwise.
func (t *taskAPI) identify(ctx context.Context, id string) (authz.Task, error) {
	nodeID, addr, err := wire.CallerNode(ctx)
	if err != nil {
		return authz.Task{}, err
	}
	s, err := t.state.Read(ctx) // which fails if this manager has lost its quorum
	if err != nil {
		return authz.Task{}, err
	}
	if task := s.Task(id); task != nil && task.GetNodeId() == nodeID {
		return authz.Task{ID: id, Name: model.TaskName(task), Node: model.NodeName(s.Node(nodeID))}, nil
	}
	err = model.Errorf(model.Denied, "permission denied: node %s has no task %s", nodeID, id)
	if log := t.server.cfg.Audit; log != nil {
		log.Add(audit.Record{
			Who: "node " + nodeID, From: addr, What: skepv1.TaskAPI_Connect_FullMethodName, Object: id, Outcome: audit.Refused, Reason: err.Error(),
		})
	}
	return authz.Task{}, err
}

// rightsOf returns a task's permissions. A task without any keeps its stream, on which it is told why.
func (t *taskAPI) rightsOf(id string) rights {
	s := t.state.View()
	access, _ := users.AccessOf(s, &skepv1.Person{Task: id}) // an error leaves no role
	return rightsOf(s, access)
}

// watch returns when a request of a task must end.
func (t *taskAPI) watch(ctx, revoked context.Context) error {
	tick := time.NewTicker(recheckEvery)
	defer tick.Stop()
	for t.leading() && revoked.Err() == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-revoked.Done():
		case <-tick.C:
		}
	}
	return model.Errorf(model.Unavailable, "the leader or the task's permissions changed")
}
