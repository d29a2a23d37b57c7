package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// recheckEvery is how often the permissions of a task with an open request are compared with those at its start.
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
func (t *taskAPI) Connect(stream skepv1.TaskAPI_ConnectServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	api := t.server.api.Load()
	if api == nil {
		return model.Errorf(model.Unavailable, "the leader is starting")
	}
	task, err := t.identify(stream.Context(), first.GetId())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	access := t.accessOf(task.ID)
	go func() { cancel(t.watch(ctx, task.ID, access)) }()
	server := &http.Server{
		Handler: *api, ReadHeaderTimeout: 10 * time.Second,
		BaseContext: func(net.Listener) context.Context {
			// The stream's context has the node's identity and metadata, which the task's calls must not inherit.
			return authz.WithTask(context.Background(), task) //nolint:forbidigo // requests end with their connection
		},
	}
	server.SetKeepAlivesEnabled(false)
	return tunnel.ServeTask(ctx, stream, func(c *tunnel.Conn) {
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

// accessOf returns a text that changes with a task's permissions.
func (t *taskAPI) accessOf(id string) string {
	s := t.state.View()
	access, _ := users.AccessOf(s, &skepv1.Person{Task: id}) // an error leaves no role
	return fmt.Sprint(access)
}

// watch returns when a request of a task must end, because requests such as the event stream last for days.
func (t *taskAPI) watch(ctx context.Context, id, access string) error {
	tick := time.NewTicker(recheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		if !t.leading() || t.accessOf(id) != access {
			return model.Errorf(model.Unavailable, "the leader or the task's permissions changed")
		}
	}
}
