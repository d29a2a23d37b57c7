package dockerapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
)

// demotedAt is the manager m1, which becomes a worker at a time.
type demotedAt struct {
	Swarm

	at time.Time
}

func (d demotedAt) Status() swarm.Info {
	return swarm.Info{NodeID: "m1", LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: time.Now().Before(d.at)}
}

// failingUpdates is a leader at which every node is a manager, and every update of one fails.
type failingUpdates struct {
	api.ControlClient

	code codes.Code
}

func (failingUpdates) GetNode(_ context.Context, req *api.GetNodeRequest, _ ...grpc.CallOption) (*api.GetNodeResponse, error) {
	return &api.GetNodeResponse{Node: &api.Node{Id: req.GetNodeId(), Spec: &api.NodeSpec{DesiredRole: api.NodeRole_MANAGER}}}, nil
}

func (f failingUpdates) UpdateNode(context.Context, *api.UpdateNodeRequest, ...grpc.CallOption) (*api.UpdateNodeResponse, error) {
	return nil, status.Error(f.code, "error reading from server: EOF")
}

func TestLostReplyToOwnDemotion(t *testing.T) {
	for _, c := range []struct {
		name, node, role string
		code             codes.Code
		demotedAfter     time.Duration
		succeeds         bool
	}{
		{"the leader closes the connection", "m1", "worker", codes.Unavailable, time.Second, true},
		{"the manager's role ends", "m1", "worker", codes.Canceled, 0, true},
		{"the request was lost", "m1", "worker", codes.Unavailable, time.Hour, false},
		{"refused", "m1", "worker", codes.FailedPrecondition, 0, false},
		{"another node", "m2", "worker", codes.Unavailable, 0, false},
		{"another change", "m1", "manager", codes.Unavailable, 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := &API{swarm: demotedAt{at: time.Now().Add(c.demotedAfter)}}
				spec := strings.NewReader(`{"Role": "` + c.role + `", "Availability": "active"}`)
				r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?version=1", spec)
				r.Header.Set("Content-Type", "application/json")
				r.SetPathValue("id", c.node)
				err := a.updateNode(t.Context(), failingUpdates{code: c.code}, httptest.NewRecorder(), r)
				if c.succeeds && err != nil || !c.succeeds && status.Code(err) != c.code {
					t.Errorf("the update returns %v", err)
				}
			})
		})
	}
}
