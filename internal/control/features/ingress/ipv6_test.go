package ingress_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/ingress"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func ingressNetwork() *api.Network {
	n := fixture.Overlay("in", "ingress")
	n.Spec.Ingress, n.Ipam = true, &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.0.0.0/24"}}}
	return n
}

func worker(level feature.Level, noIPv6 string) *api.Node {
	n := fixture.SkepNode("w", api.NodeRole_WORKER, "", fmt.Sprintf("%d", level))
	n.Description.Hostname, n.Description.Engine.Labels[netspec.NoIPv6Label] = "w1", noIPv6
	n.Attachments = []*api.NetworkAttachment{{Network: ingressNetwork(), Addresses: []string{"10.0.0.2/24"}}}
	return n
}

func TestEnableIPv6IsRepeatable(t *testing.T) {
	server := ingress.New(fixture.NewState(t, fixture.Cluster(), ingressNetwork(), worker(feature.LevelNewest, "")))
	for i, subnet := range []string{"fd00:1::/64", "FD00:1:0::/64", ""} {
		got, err := server.EnableIngressIPv6(t.Context(), &skepv1.EnableIngressIPv6Request{Subnet: subnet})
		want := &skepv1.EnableIngressIPv6Response{Network: "ingress", Subnet: "fd00:1::/64", Changed: i == 0, Pending: 1}
		if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
			t.Errorf("%q: %v\n%s", subnet, err, diff)
		}
	}
	_, err := server.EnableIngressIPv6(t.Context(), &skepv1.EnableIngressIPv6Request{Subnet: "fd00:2::/64"})
	fixture.WantStatus(t, err, codes.FailedPrecondition, "network ingress already has the IPv6 subnet fd00:1::/64…")
}

func TestEnableIPv6IsRefused(t *testing.T) {
	engine := worker(feature.LevelNewest, "")
	engine.Description.Engine = new(api.EngineDescription)
	for want, n := range map[string]*api.Node{
		"runs Docker Engine":        engine,
		"runs Skep":                 worker(feature.LevelPrevious, ""),
		"has a kernel without IPv6": worker(feature.LevelNewest, netspec.NoIPv6Kernel),
		"has an MTU below 1280":     worker(feature.LevelNewest, netspec.NoIPv6MTU),
	} {
		server := ingress.New(fixture.NewState(t, fixture.Cluster(), ingressNetwork(), n))
		_, err := server.EnableIngressIPv6(t.Context(), new(skepv1.EnableIngressIPv6Request))
		fixture.WantStatus(t, err, codes.FailedPrecondition, "network ingress cannot have IPv6: node w1 "+want+"…")
	}
	_, err := ingress.New(fixture.NewState(t, fixture.Cluster())).EnableIngressIPv6(t.Context(), new(skepv1.EnableIngressIPv6Request))
	fixture.WantStatus(t, err, codes.FailedPrecondition, "the swarm has no working ingress network…")
}
