package orch

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
)

func TestRuns(t *testing.T) {
	node := func(state api.NodeStatus_State) *api.Node { return &api.Node{Status: &api.NodeStatus{State: state}} }
	tests := []struct {
		name  string
		state api.TaskState
		node  *api.Node
		want  bool
	}{
		{"on a node that is there", api.TaskState_RUNNING, node(api.NodeStatus_READY), true},
		{"while a new leader waits for the node", api.TaskState_RUNNING, node(api.NodeStatus_UNKNOWN), true},
		{"while its daemon restarts", api.TaskState_RUNNING, node(api.NodeStatus_DISCONNECTED), true},
		{"on a lost node", api.TaskState_RUNNING, node(api.NodeStatus_DOWN), false},
		{"on a removed node", api.TaskState_RUNNING, nil, false},
		{"being prepared", api.TaskState_PREPARING, node(api.NodeStatus_READY), false},
		{"ended", api.TaskState_COMPLETE, node(api.NodeStatus_READY), false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := Runs(aTask("t1", tt.state), tt.node); got != tt.want {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

func TestFinished(t *testing.T) {
	once := func(slot uint64, age time.Duration, state api.TaskState) *api.Task {
		task := aTask("t", state)
		task.Slot, task.Meta.CreatedAt = slot, timestamppb.New(start().Add(-age))
		task.Spec.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_ON_FAILURE}
		return task
	}
	forEver := once(3, 0, api.TaskState_COMPLETE)
	forEver.Spec.Restart = nil
	tasks := []*api.Task{
		once(1, 2, api.TaskState_FAILED), once(1, 1, api.TaskState_COMPLETE),
		once(2, 1, api.TaskState_COMPLETE), once(2, 0, api.TaskState_RUNNING),
		forEver,
	}
	if got := Finished(aService(), slices.Values(tasks)); got != 1 {
		t.Errorf("%d slots have finished, want 1", got)
	}
}

func TestTold(t *testing.T) {
	down := &api.Node{Id: "n1", Status: &api.NodeStatus{State: api.NodeStatus_DOWN}}
	wanted := aTask("t1", api.TaskState_RUNNING)
	if got := AsReported(wanted, down).GetDesiredState(); got != api.TaskState_SHUTDOWN {
		t.Errorf("a task of a silent node is shown as wanted to be %v", got)
	}
	if got := AsReported(wanted, labelled("x", "1")); got != wanted {
		t.Errorf("a task of a node that is there is shown as %v", got)
	}
}
