package netmap

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

func TestGivenUpTaskGetsOtherEndpoints(t *testing.T) {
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
		u, _ := m.Complete("node0")
		var got []string
		for _, e := range u.GetEndpoints() {
			got = append(got, e.GetKey().GetTaskId())
		}
		if !slices.Equal(got, ids) {
			t.Errorf("%s: endpoints %q, want %q", when, got, ids)
		}
	}
	node(api.NodeStatus_READY)
	task("a", api.TaskState_RUNNING)
	task("bb", api.TaskState_RUNNING)
	task("ccc", api.TaskState_SHUTDOWN)
	node(api.NodeStatus_DOWN)
	want("in a short outage", "a", "bb", "ccc", "node1")
	m.SetLost("node1")
	want("while two tasks may survive", "a", "bb", "ccc/given-up", "node1")
	task("a", api.TaskState_SHUTDOWN)
	want("after one is marked for shutdown", "a/given-up", "bb", "ccc/given-up", "node1")
	next := testTask("dddd", "web", "node0", []*api.Network{ingress}, api.TaskState_STARTING, api.TaskState_RUNNING)
	next.Annotations = &api.Annotations{Labels: map[string]string{workload.ReplacesLabel: "bb"}}
	m.Apply(put(r.tasks, model.Tasks, next))
	want("while a replacement waits to become healthy", "a/given-up", "bb/given-up", "ccc/given-up", "dddd", "node1")
	node(api.NodeStatus_READY)
	want("after the node has returned", "a", "bb", "ccc", "dddd", "node1")
}
