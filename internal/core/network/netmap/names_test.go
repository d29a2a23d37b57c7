package netmap

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
)

// TestEndpointsKnowWhatTheyCallThemselves: members of a cluster exchange their host names
// or short ids, and have to be found by them on every node.
func TestEndpointsKnowWhatTheyCallThemselves(t *testing.T) {
	const id = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	ingress, back := testNetwork(0, true), testNetwork(1, false)
	stored := testNode(0, api.NodeStatus_READY)
	stored.Description = &api.NodeDescription{Hostname: "red"}
	for name, c := range map[string]struct {
		hostname string
		state    api.TaskState
		want     []string
	}{
		"without a host name": {"", api.TaskState_RUNNING, []string{"0123456789ab"}},
		"with one":            {"db", api.TaskState_RUNNING, []string{"0123456789ab", "db"}},
		"with the slot":       {"kafka-{{.Task.Slot}}", api.TaskState_RUNNING, []string{"0123456789ab", "kafka-1"}},
		"with the node's": {
			"{{.Service.Name}}-{{.Node.Hostname}}-{{.Node.ID}}", api.TaskState_RUNNING, []string{"0123456789ab", "kv-red-node0"},
		},
		"with a template that is broken": {"{{.Nothing}}", api.TaskState_RUNNING, []string{"0123456789ab"}},
		"before it is healthy":           {"db", api.TaskState_STARTING, []string{"0123456789ab", "db"}},
	} {
		t.Run(name, func(t *testing.T) {
			task := testTask("t", "kv", "node0", []*api.Network{ingress, back}, c.state, api.TaskState_RUNNING)
			task.Spec = &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Hostname: c.hostname}}}
			task.Status.RuntimeStatus = &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: id}}
			got := endpoints(task, &node{stored: stored}, teams.Owners{})
			if diff := cmp.Diff(c.want, got["net1"].GetNames()); diff != "" {
				t.Error(diff)
			}
			for _, desired := range []api.TaskState{api.TaskState_SHUTDOWN, api.TaskState_READY} {
				task.DesiredState, task.Status.State = desired, api.TaskState_READY
				if names := endpoints(task, &node{stored: stored}, teams.Owners{})["net1"].GetNames(); names != nil {
					t.Errorf("with the desired state %s it is called %v", desired, names)
				}
			}
			if names := got["net0"].GetNames(); names != nil {
				t.Errorf("in the ingress network it is called %v", names)
			}
		})
	}
}
