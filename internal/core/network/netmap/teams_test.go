package netmap

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// TestReachOfTeams: short names and * refer to the stack that owns a service, whatever its label says, and never to
// another team's stack with the same prefix. The policies follow when the teams change.
func TestReachOfTeams(t *testing.T) {
	r := newRecords()
	closed := closedNetwork(1)
	r.networks[closed.GetId()], r.nodes["node0"] = closed, testNode(0, api.NodeStatus_READY)
	for name, labels := range map[string]map[string]string{
		"shop_api": {netspec.ReachLabel: "*"}, "shop_db": {netspec.ReachLabel: "api"},
		"shop_eu_web": {netspec.ReachLabel: "*", stackname.Label: "shop"}, "blog_web": nil,
	} {
		s := testService(name, false, closed)
		s.Spec.Annotations.Labels = labels
		put(r.services, model.Services, s)
	}
	put(r.tasks, model.Tasks, testTask("t0", "shop_api", "node0", []*api.Network{closed}, api.TaskState_RUNNING, api.TaskState_RUNNING))
	m := New(r)
	want := func(when string, isolated bool, policies ...string) {
		t.Helper()
		u, _ := m.Complete("node0")
		if diff := cmp.Diff(policies, formatPolicies(u.GetPolicies())); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
		if got := u.GetPolicies()[1].GetIsolated(); got != isolated {
			t.Errorf("%s: isolated is %t", when, got)
		}
	}
	without := []string{"blog_web", "shop_api <- net1/", "shop_db", "shop_eu_web <- net1/shop_api <- net1/shop_db"}
	want("without teams", false, without...)

	payload, err := anypb.New(&skepv1.SwarmPolicy{Teams: []*skepv1.Team{
		{Name: "eu", Stacks: []string{"shop_eu"}}, {Name: "shop", Stacks: []string{"shop"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	policy := &api.Resource{Id: "teams", Kind: model.PolicyKind, Payload: payload}
	m.Apply(event(model.Resources, nil, policy))
	want("with teams", true, "blog_web", "shop_api <- net1/shop_db", "shop_db <- net1/shop_api", "shop_eu_web")
	m.Apply(event(model.Resources, policy, nil))
	want("after their removal", false, without...)
}
