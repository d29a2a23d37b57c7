package dockerapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// clusterOnly is a manager that returns only the cluster object.
type clusterOnly struct{ api.ControlClient }

func (clusterOnly) ListClusters(context.Context, *api.ListClustersRequest, ...grpc.CallOption) (*api.ListClustersResponse, error) {
	tokens := &api.JoinTokens{Worker: "SWMTKN-1-w", Manager: "SWMTKN-1-m"}
	return &api.ListClustersResponse{
		Clusters: []*api.Cluster{{Id: "c", Spec: new(api.ClusterSpec), RootCa: &api.RootCA{JoinTokens: tokens}}},
	}, nil
}

// TestJoinTokensAreForAdmins: `docker swarm join-token` prints what stands where the token would be.
func TestJoinTokensAreForAdmins(t *testing.T) {
	route := &httpapi.Route{Pattern: "GET /swarm", Role: users.Viewer}
	for role, hidden := range map[users.Role]bool{users.Viewer: true, users.Operator: true, users.Admin: false} {
		session := authz.WithSession(t.Context(), authz.User{Access: users.Access{Role: role}})
		r, _, err := authz.New(authz.Config{}).Gate(httptest.NewRequestWithContext(session, http.MethodGet, "/swarm", nil), route)
		if err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		if err := getSwarm(r.Context(), clusterOnly{}, w, r); err != nil {
			t.Fatal(err)
		}
		body := w.Body.String()
		if explained := strings.Count(body, "need the role admin") == 2; explained != hidden || strings.Contains(body, "SWMTKN") == hidden {
			t.Errorf("the role %s sees %s", role, body)
		}
	}
}
