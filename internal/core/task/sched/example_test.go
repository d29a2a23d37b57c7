package sched_test

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

func node(id, zone string) *api.Node {
	return &api.Node{
		Id:          id,
		Spec:        &api.NodeSpec{Annotations: &api.Annotations{Labels: map[string]string{"zone": zone}}},
		Status:      &api.NodeStatus{State: api.NodeStatus_READY},
		Description: &api.NodeDescription{Resources: &api.Resources{NanoCpus: 2e9}},
	}
}

// pending is a task as core/network/alloc hands it on: it has all it needs but a node.
func pending(id string, placement *api.Placement) *api.Task {
	return &api.Task{
		Id:           id,
		ServiceId:    "web",
		Spec:         &api.TaskSpec{Placement: placement},
		Status:       &api.TaskStatus{State: api.TaskState_PENDING},
		DesiredState: api.TaskState_RUNNING,
	}
}

func show(plan model.Plan) {
	for _, change := range plan.Changes {
		if t, ok := change.Object.(*api.Task); ok {
			fmt.Println(t.GetId(), "is", t.GetStatus().GetState(), cmp.Or(t.GetStatus().GetErr(), "to node "+t.GetNodeId()))
		}
	}
}

// A State receives the store's contents and changes. Schedule returns what to write.
func Example() {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	onePerNode := &api.Placement{MaxReplicas: 1}
	state := sched.New(
		slices.Values([]*api.Node{node("a", "east"), node("b", "west")}),
		slices.Values([]*api.Task{pending("web.1", onePerNode), pending("web.2", onePerNode), pending("web.3", onePerNode)}),
	)
	show(state.Schedule(now))

	fmt.Println("a third node joins")
	state.Apply(model.Event{Kind: model.Create, Table: model.Nodes, New: node("c", "west")})
	show(state.Schedule(now))
	// Output:
	// web.1 is ASSIGNED to node a
	// web.2 is ASSIGNED to node b
	// web.3 is PENDING no suitable node (max replicas per node limit exceed)
	// a third node joins
	// web.3 is ASSIGNED to node c
}

// Explain reports which filter keeps a task from which nodes. `skep explain` shows it.
func ExampleState_Explain() {
	state := sched.New(slices.Values([]*api.Node{node("a", "east"), node("b", "west")}), slices.Values([]*api.Task{}))
	refusals, suitable := state.Explain(pending("web.1", &api.Placement{Constraints: []string{"node.labels.zone==west"}}))
	for _, r := range refusals {
		fmt.Println(r.Filter, "refuses", r.Nodes, "because:", r.Reason)
	}
	fmt.Println("suitable:", suitable)
	// Output:
	// Constraint refuses [a] because: scheduling constraints not satisfied on 1 node
	// suitable: [b]
}
