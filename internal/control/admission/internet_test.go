package admission_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func internetCluster() *api.Cluster {
	c := fixture.Cluster()
	c.Spec.Annotations.Labels = map[string]string{netspec.InternetLabel: "true"}
	c.Spec.CaConfig = nil
	return c
}

func TestInternetLabelNeedsWireGuard(t *testing.T) {
	objects := []model.Object{fixture.Cluster(), fixture.Overlay("clear", "clear")}
	for _, how := range []string{netspec.ESP, netspec.WireGuard} {
		n := fixture.Overlay(how, how)
		n.DriverState.Options = map[string]string{netspec.EncryptedOption: "", netspec.EncryptionOption: how}
		objects = append(objects, n)
	}
	o, state := fixture.NewOps(t, nil, objects...)
	label := func() error {
		c := internetCluster()
		_, err := o.UpdateCluster(t.Context(), &api.UpdateClusterRequest{
			ClusterId: c.GetId(), ClusterVersion: fixture.Version(t, state, model.Clusters, c.GetId()), Spec: c.GetSpec(),
		})
		return err
	}
	fixture.WantStatus(t, label(), codes.FailedPrecondition,
		"a swarm that spans the Internet needs WireGuard on every overlay network: first encrypt clear with `skep net encrypt`, "+
			"and recreate esp with …")
	for _, id := range []string{"clear", netspec.ESP} {
		_, err := o.RemoveNetwork(t.Context(), &api.RemoveNetworkRequest{NetworkId: id})
		fixture.WantStatus(t, err, codes.OK, "")
	}
	fixture.WantStatus(t, label(), codes.OK, "")
}

func TestInternetNetworksUseWireGuard(t *testing.T) {
	o, _ := fixture.NewOps(t, nil, internetCluster())
	spec := &api.NetworkSpec{
		Annotations:  &api.Annotations{Name: "back"},
		DriverConfig: &api.Driver{Options: map[string]string{netspec.EncryptionOption: netspec.ESP}},
	}
	_, err := o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: spec})
	fixture.WantStatus(t, err, codes.InvalidArgument, "network back: this swarm spans the Internet…")
	spec.DriverConfig = nil
	if made, err := o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: spec}); !netspec.Encrypted(made.GetNetwork()) {
		t.Errorf("a network without options is not encrypted: %v", err)
	}
}

func TestPromotionBehindNAT(t *testing.T) {
	for advertised, want := range map[string]codes.Code{"192.168.1.2": codes.FailedPrecondition, "203.0.113.9": codes.OK} {
		n := fixture.Node("1", api.NodeRole_WORKER, api.NodeStatus_READY)
		n.Status.Addr = "203.0.113.9"
		n.Description.Engine = &api.EngineDescription{
			Labels:  map[string]string{netspec.LocalAddrLabel: "192.168.1.2", netspec.AdvertiseAddrLabel: advertised},
			Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
		}
		o, state := fixture.NewOps(t, nil, internetCluster(), n)
		spec := model.Clone(n.GetSpec())
		spec.DesiredRole = api.NodeRole_MANAGER
		_, err := o.UpdateNode(t.Context(), &api.UpdateNodeRequest{
			NodeId: n.GetId(), NodeVersion: fixture.Version(t, state, model.Nodes, n.GetId()), Spec: spec,
		})
		fixture.WantStatus(t, err, want, "node "+model.NodeName(n)+" is behind NAT…")
	}
}
