package dockerapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
)

// clusterOnly is a manager that tells what the swarm is.
type clusterOnly struct{ api.ControlClient }

func (clusterOnly) ListClusters(context.Context, *api.ListClustersRequest, ...grpc.CallOption) (*api.ListClustersResponse, error) {
	tokens := &api.JoinTokens{Worker: "SWMTKN-1-w", Manager: "SWMTKN-1-m"}
	return &api.ListClustersResponse{Clusters: []*api.Cluster{{Id: "c", Spec: new(api.ClusterSpec), RootCa: &api.RootCA{JoinTokens: tokens}}}}, nil
}

// TestJoinTokensAreForAdmins: `docker swarm join-token` prints what stands where the token would be.
func TestJoinTokensAreForAdmins(t *testing.T) {
	for role, hidden := range map[Role]bool{Viewer: true, Operator: true, Admin: false} {
		ctx := context.WithValue(t.Context(), callerKey{}, Caller{Role: role})
		w := httptest.NewRecorder()
		if err := getSwarm(ctx, clusterOnly{}, w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/swarm", nil)); err != nil {
			t.Fatal(err)
		}
		said := w.Body.String()
		if says := strings.Count(said, "need the role admin") == 2; says != hidden || strings.Contains(said, "SWMTKN") == hidden {
			t.Errorf("the role %s sees %s", role, said)
		}
	}
}
