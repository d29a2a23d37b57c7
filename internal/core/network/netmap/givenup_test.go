package netmap

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

func TestGivenUpTaskLosesItsEndpoints(t *testing.T) {
	r := newRecords()
	m := New(r)
	ingress := testNetwork(0, true)
	m.Apply(put(r.networks, model.Networks, ingress))
	m.Apply(put(r.nodes, model.Nodes, testNode(0, api.NodeStatus_READY)))
	node := func(state api.NodeStatus_State) {
		n := testNode(1, state)
		n.Attachments = []*api.NetworkAttachment{{Network: ingress, Addresses: []string{"10.0.0.250/24"}}}
		m.Apply(put(r.nodes, model.Nodes, n))
	}
	task := func(id string, desired api.TaskState) {
		m.Apply(put(r.tasks, model.Tasks, testTask(id, "web", "node1", []*api.Network{ingress}, api.TaskState_RUNNING, desired)))
	}
	want := func(when string, ids ...string) {
		t.Helper()
		for _, table := range []*Map{m, New(r)} {
			u, _ := table.Complete("node0")
			var got []string
			for _, e := range u.GetEndpoints() {
				got = append(got, e.GetKey().GetTaskId())
			}
			if !slices.Equal(got, ids) {
				t.Errorf("%s: endpoints %q, want %q", when, got, ids)
			}
		}
	}
	node(api.NodeStatus_READY)
	task("a", api.TaskState_RUNNING)
	task("bb", api.TaskState_RUNNING)
	node(api.NodeStatus_DOWN)
	want("while the tasks may survive", "a", "bb", "node1")
	task("a", api.TaskState_SHUTDOWN)
	want("after one is given up", "bb", "node1")
	task("bb", api.TaskState_SHUTDOWN)
	want("after both are given up")
	node(api.NodeStatus_READY)
	want("while the node stops them", "a", "bb", "node1")
}
