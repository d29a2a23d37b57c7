package sched

import (
	"fmt"
	"maps"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/reason"
)

func TestDataMovesToHealthyNode(t *testing.T) {
	c := newCluster()
	c.put(testNode("a", func(n *api.Node) { nodespec.SetStartFault(n.GetDescription(), "it has no OCI runtime") }))
	c.put(testNode("b"))
	if got, why := c.state.Together([]*api.Task{testTask("db", 1)}, func(string) bool { return true }); got != "b" {
		t.Errorf("the target is %q: %s", got, why)
	}
}

// A node that cannot start tasks gets those that fit nowhere else, and no others. That holds for each way to find a node.
func TestFaultyNodeIsLastResort(t *testing.T) {
	inZone := func(zone string) func(*api.Node) {
		return func(n *api.Node) { n.GetDescription().GetEngine().Labels = map[string]string{"zone": zone} }
	}
	reported := func(c *cluster) {
		c.put(testNode("a", inZone("1"), func(n *api.Node) { nodespec.SetStartFault(n.GetDescription(), "its disk is full") }))
	}
	onlyRejected := func(c *cluster) {
		c.put(testNode("a", inZone("1")))
		c.put(testTask("web", 99, func(t *api.Task) {
			t.NodeId, t.Status = "a", &api.TaskStatus{State: api.TaskState_REJECTED, Timestamp: timestamppb.New(c.now)}
			reason.SetError(t.GetStatus(), "node a cannot start tasks", reason.New(reason.NodeCannotStart))
		}))
	}
	byZone := []*api.PlacementPreference{{Preference: &api.PlacementPreference_Spread{
		Spread: &api.SpreadOver{SpreadDescriptor: "engine.labels.zone"},
	}}}
	for name, fault := range map[string]func(*cluster){"reported": reported, "only rejected": onlyRejected} {
		for _, tc := range []struct {
			replicas, perNode uint64
			preferences       []*api.PlacementPreference
			want              map[string]int
		}{
			{replicas: 2, want: map[string]int{"b": 2}},
			{replicas: 9, want: map[string]int{"b": 9}},
			{replicas: 4, preferences: byZone, want: map[string]int{"b": 4}},
			{replicas: 3, perNode: 2, want: map[string]int{"a": 1, "b": 2}},
			{replicas: 9, perNode: 6, want: map[string]int{"a": 3, "b": 6}},
			{replicas: 3, perNode: 2, preferences: byZone, want: map[string]int{"a": 1, "b": 2}},
		} {
			t.Run(fmt.Sprint(name, tc.replicas, tc.perNode, len(tc.preferences)), func(t *testing.T) {
				c := newCluster()
				c.put(testNode("b", inZone("2")))
				fault(c)
				for slot := range tc.replicas {
					c.put(testTask("web", slot+1, func(t *api.Task) {
						t.Spec.Placement = &api.Placement{MaxReplicas: tc.perNode, Preferences: tc.preferences}
					}))
				}
				got := map[string]int{}
				for _, change := range c.state.Schedule(c.now).Changes {
					got[change.Object.(*api.Task).GetNodeId()]++
				}
				if !maps.Equal(got, tc.want) {
					t.Errorf("the tasks by node are %v, want %v", got, tc.want)
				}
			})
		}
	}
}
