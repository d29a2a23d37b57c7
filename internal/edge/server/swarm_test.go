package server_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestPasted: $(cat FILE) keeps the byte order mark and the carriage return of a file from Windows.
func TestPasted(t *testing.T) {
	d := newDaemon(t, false)
	c := newClient(t, d)
	if _, err := c.SwarmJoin(t.Context(), client.SwarmJoinOptions{
		JoinToken: "\ufeffSWMTKN-1-a-b\r", RemoteAddrs: []string{" 192.0.2.1:2377\r"},
	}); err == nil {
		t.Error("the fake joined")
	}
	if _, err := c.SwarmUnlock(t.Context(), client.SwarmUnlockOptions{Key: "\ufeffSWMKEY-1-a\n"}); err == nil {
		t.Error("the fake unlocked")
	}
	if diff := cmp.Diff([]string{"SWMTKN-1-a-b", "192.0.2.1:2377", "SWMKEY-1-a"}, d.asked); diff != "" {
		t.Error(diff)
	}
}

// healthyNetworks reports no faults in any kernel.
type healthyNetworks struct {
	skepv1.UnimplementedNetworksServer
}

func (healthyNetworks) Check(context.Context, *skepv1.CheckNetworksRequest) (*skepv1.CheckNetworksResponse, error) {
	return &skepv1.CheckNetworksResponse{
		Nodes: []*skepv1.NodeNetworks{{NodeId: managerID, NodeName: "m1"}, {NodeId: workerID, NodeName: "w1"}},
	}, nil
}

// TestCheckReportsMissingFeatures: a firewall that drops packets is reported where users look for it.
func TestCheckReportsMissingFeatures(t *testing.T) {
	d := newDaemon(t, false)
	if _, err := d.Init(t.Context(), swarm.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	_, err := d.state.Update(t.Context(), func(tx *store.Tx) error {
		n := proto.CloneOf(tx.Snapshot().Node(managerID))
		n.Description.Engine.Labels = map[string]string{
			nodespec.LacksLabel + "firewall": "packets are dropped", nodespec.LacksLabel + "memory": "no limits",
		}
		return tx.Update(n)
	})
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.Post(serve(t, d).URL+"/skep/v1/networks/check", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || strings.Count(string(body), `"error":"packets are dropped"`)+
		strings.Count(string(body), `"error": "packets are dropped"`) != 1 || strings.Contains(string(body), "no limits") {
		t.Errorf("%s, %v", body, err)
	}
}
