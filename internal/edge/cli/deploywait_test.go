package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// TestDependencies: a service that ran once must not hold up later deployments, and one that cannot run
// must say so.
func TestDependencies(t *testing.T) {
	now := time.Now()
	nodes := []swarm.Node{{ID: "n", Status: swarm.NodeStatus{State: swarm.NodeStateReady}}}
	task := func(state swarm.TaskState, text string, age time.Duration) swarm.Task {
		return swarm.Task{
			ID: string(state), Slot: 1, NodeID: "n", DesiredState: swarm.TaskStateRunning, Meta: swarm.Meta{CreatedAt: now.Add(-age)},
			Status: swarm.TaskStatus{State: state, Err: text},
		}
	}
	const nowhere = "no suitable node (scheduling constraints not satisfied on 1 node)"
	for name, c := range map[string]struct {
		policy swarm.RestartPolicyCondition
		ended  bool
		tasks  []swarm.Task
		later  time.Duration // until the second look
		done   bool
		fails  string
	}{
		"runs":                         {policy: "any", tasks: []swarm.Task{task("running", "", time.Hour)}, done: true},
		"ran once long ago":            {policy: "none", tasks: []swarm.Task{task("complete", "", time.Hour)}, done: true},
		"ended, and starts again":      {policy: "any", tasks: []swarm.Task{task("complete", "", time.Hour)}},
		"is to end, and runs":          {policy: "none", ended: true, tasks: []swarm.Task{task("running", "", time.Hour)}},
		"is to end, and has":           {policy: "none", ended: true, tasks: []swarm.Task{task("complete", "", time.Hour)}, done: true},
		"failed long ago":              {policy: "none", ended: true, tasks: []swarm.Task{task("failed", "exit 1", time.Hour)}, fails: "exit 1\nits restart policy allows no other attempt"},
		"failed, and ran again":        {policy: "none", ended: true, tasks: []swarm.Task{task("failed", "exit 1", time.Hour), task("complete", "", time.Minute)}, done: true},
		"no node for it":               {policy: "any", tasks: []swarm.Task{task("pending", nowhere, time.Hour)}, later: time.Second},
		"no node for it since a while": {policy: "any", tasks: []swarm.Task{task("pending", nowhere, time.Hour)}, later: homelessFor, fails: "service db: " + nowhere},
	} {
		s := swarm.Service{Spec: swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: "db"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
			TaskTemplate: swarm.TaskSpec{RestartPolicy: &swarm.RestartPolicy{Condition: c.policy}},
		}}
		w := newWatch("id")
		w.keep, w.homeless, w.ended = 0, homelessFor, c.ended
		err := w.judge(s, c.tasks, nil, nodes, now)
		if err == nil && c.later > 0 {
			err = w.judge(s, c.tasks, nil, nodes, now.Add(c.later))
		}
		if (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: %v, want an error with %q", name, err, c.fails)
		}
		if w.done != c.done {
			t.Errorf("%s: done is %v, %v", name, w.done, w.progress)
		}
	}
}

// TestWaitingForAGlobalService: nodes that gave up count, and nodes that the service no longer matches do not.
func TestWaitingForAGlobalService(t *testing.T) {
	s := swarm.Service{Spec: swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "agent"}, Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}},
		TaskTemplate: swarm.TaskSpec{
			RestartPolicy: &swarm.RestartPolicy{MaxAttempts: new(uint64(1))}, Placement: &swarm.Placement{Constraints: []string{"node.role==manager"}},
		},
	}}
	ready := swarm.NodeStatus{State: swarm.NodeStateReady}
	nodes := []swarm.Node{{ID: "m", Spec: swarm.NodeSpec{Role: "manager"}, Status: ready}, {ID: "w", Spec: swarm.NodeSpec{Role: "worker"}, Status: ready}}
	tasks := []swarm.Task{
		{ID: "a", NodeID: "m", DesiredState: "running", Status: swarm.TaskStatus{State: "running"}},
		{ID: "b", NodeID: "w", DesiredState: "shutdown", Status: swarm.TaskStatus{State: "failed", Err: "exit 1"}},
	}
	w := newWatch("id")
	w.keep = 0
	if err := w.judge(s, tasks, nil, nodes, time.Now()); err != nil || !w.done {
		t.Errorf("on managers only: %v, %v", w.progress, err)
	}
	s.Spec.TaskTemplate.Placement = nil
	if err := w.judge(s, tasks, nil, nodes, time.Now()); err == nil || !strings.Contains(err.Error(), "exit 1") {
		t.Errorf("on all nodes: %v, %v", w.progress, err)
	}
}

// TestScalingDownWaitsForTheTasks: whoever scales a database to 0 to copy its files relies on it having stopped.
func TestScalingDownWaitsForTheTasks(t *testing.T) {
	s := swarm.Service{Spec: swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "db"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(0))}},
	}}
	for _, c := range []struct {
		task swarm.TaskState
		node swarm.NodeState
		want string
	}{
		{"running", "ready", "db: 0/0 running (stopping 1 task)"},
		{"shutdown", "ready", "db: 0/0 running (converged)"},
		{"running", "down", "db: 0/0 running (converged)"},
	} {
		tasks := []swarm.Task{{ID: "a", Slot: 1, NodeID: "n", DesiredState: "remove", Status: swarm.TaskStatus{State: c.task}}}
		w := newWatch("id")
		err := w.judge(s, tasks, nil, []swarm.Node{{ID: "n", Status: swarm.NodeStatus{State: c.node}}}, time.Now())
		if err != nil || w.progress.String() != c.want || w.done != strings.Contains(c.want, "converged") {
			t.Errorf("task %s, node %s: %v, done %t, %v", c.task, c.node, w.progress, w.done, err)
		}
	}
}
