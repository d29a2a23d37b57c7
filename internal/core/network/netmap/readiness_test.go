package netmap

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

func TestUnreadyTask(t *testing.T) {
	store, ingress, node := newRecords(), testNetwork(1, true), testNode(0, api.NodeStatus_READY)
	store.networks[ingress.GetId()], store.nodes[node.GetId()] = ingress, node
	m := New(store)
	set := func(desired api.TaskState, err string) []Notice {
		task := testTask("t", "svc", node.GetId(), []*api.Network{ingress}, api.TaskState_RUNNING, desired)
		task.Status.Err = err
		return m.Apply(put(store.tasks, model.Tasks, task))
	}
	for _, err := range []string{workload.NotReady, "", workload.NotReady} {
		set(api.TaskState_RUNNING, err)
		if u, _ := m.Complete(node.GetId()); u.GetEndpoints()[0].GetRoutable() != (err == "") {
			t.Errorf("with the error %q, the endpoint is %v", err, u.GetEndpoints()[0])
		}
	}
	if len(set(api.TaskState_SHUTDOWN, workload.NotReady)) == 0 {
		t.Error("no node is sent an update to confirm, so the task's stop waits for its timeout")
	}
}
