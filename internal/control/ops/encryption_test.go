package ops_test

import (
	"crypto/rand"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// setLabel changes a label of the swarm's spec.
func setLabel(t *testing.T, o *ops.Ops, state *replica.Memory, key, value string) error {
	t.Helper()
	spec := model.Clone(state.View().Cluster().GetSpec())
	spec.Annotations.Labels, spec.CaConfig = map[string]string{key: value}, nil
	_, err := o.UpdateCluster(t.Context(), &api.UpdateClusterRequest{
		ClusterId: "cluster", ClusterVersion: fixture.Version(t, state, model.Clusters, "cluster"), Spec: spec,
	})
	return err
}

func TestEncryptAll(t *testing.T) {
	state := fixture.NewState(t, fixture.Cluster())
	o := ops.New(ops.Config{State: state, Random: rand.Reader}) // ids of several networks
	made := func(spec *api.NetworkSpec) *api.Network {
		t.Helper()
		resp, err := o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: spec})
		if err != nil {
			t.Fatal(err)
		}
		return resp.GetNetwork()
	}
	if netspec.Encrypted(made(&api.NetworkSpec{Annotations: &api.Annotations{Name: "before"}})) {
		t.Error("a network is encrypted that did not ask for it")
	}
	fixture.WantStatus(t, setLabel(t, o, state, netspec.EncryptLabel, "some"), codes.InvalidArgument,
		"label skep.encrypt=some of the swarm: its value must be all, wireguard or none")
	if err := setLabel(t, o, state, netspec.EncryptLabel, netspec.EncryptAll); err != nil {
		t.Fatal(err)
	}
	if !netspec.Encrypted(made(&api.NetworkSpec{Annotations: &api.Annotations{Name: "after"}})) {
		t.Error("a network is not encrypted in a swarm that encrypts all")
	}
	if !netspec.Encrypted(made(&api.NetworkSpec{Annotations: &api.Annotations{Name: "ingress"}, Ingress: true})) {
		t.Error("the ingress network is not encrypted in a swarm that encrypts all")
	}
}

func TestKeysOfEncryptedNetworksRotate(t *testing.T) {
	cluster := fixture.Cluster()
	if err := pki.FirstNetworkKeys(cluster, new(fixture.Zeros)); err != nil {
		t.Fatal(err)
	}
	o, state := fixture.NewOps(t, nil, cluster, fixture.Node("1", api.NodeRole_WORKER, api.NodeStatus_DOWN),
		fixture.Node("2", api.NodeRole_WORKER, api.NodeStatus_DOWN))
	want := func(what string, rotations uint32) {
		t.Helper()
		if got := pki.Rotation(state.View()).GetWanted(); got != rotations {
			t.Errorf("%s: the leader is to rotate %d times, want %d", what, got, rotations)
		}
	}
	remove := func(id string) {
		t.Helper()
		if _, err := o.RemoveNode(t.Context(), &api.RemoveNodeRequest{NodeId: id}); err != nil {
			t.Fatal(err)
		}
	}
	label := func(value string) {
		t.Helper()
		if err := setLabel(t, o, state, netspec.RotateLabel, value); err != nil {
			t.Fatal(err)
		}
	}
	rotate := func() {
		t.Helper()
		if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return pki.Rotated(tx, new(fixture.Zeros), tx.Now()) }); err != nil {
			t.Fatal(err)
		}
	}
	want("at first", 0)
	remove("1")
	want("a node is removed", 1)
	label("1")
	want("a user asks", 2)
	remove("2")
	label("2")
	want("much is asked at once", 2)
	rotate()
	label("2")
	want("nothing new is asked", 1)
	rotate()
	want("all is done", 0)
}

func TestUpdateWithoutLabelsKeepsEncryption(t *testing.T) {
	cluster := fixture.Cluster()
	netspec.SetEncryptSetting(cluster.GetSpec(), netspec.WireGuard)
	o, state := fixture.NewOps(t, nil, cluster)
	spec := fixture.Cluster().GetSpec()
	spec.CaConfig.SigningCaKey = nil
	_, err := o.UpdateCluster(t.Context(), &api.UpdateClusterRequest{
		ClusterId: cluster.GetId(), ClusterVersion: fixture.Version(t, state, model.Clusters, cluster.GetId()), Spec: spec,
	})
	if got := netspec.EncryptSetting(state.View().Cluster().GetSpec()); err != nil || got != netspec.WireGuard {
		t.Errorf("the setting is %q: %v", got, err)
	}
}
