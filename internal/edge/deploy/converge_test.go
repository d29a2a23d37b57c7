package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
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
		"runs":                    {policy: "any", tasks: []swarm.Task{task("running", "", time.Hour)}, done: true},
		"ran once long ago":       {policy: "none", tasks: []swarm.Task{task("complete", "", time.Hour)}, done: true},
		"ended, and starts again": {policy: "any", tasks: []swarm.Task{task("complete", "", time.Hour)}},
		"is to end, and runs":     {policy: "none", ended: true, tasks: []swarm.Task{task("running", "", time.Hour)}},
		"is to end, and has":      {policy: "none", ended: true, tasks: []swarm.Task{task("complete", "", time.Hour)}, done: true},
		"failed long ago": {
			policy: "none", ended: true, tasks: []swarm.Task{task("failed", "exit 1", time.Hour)},
			fails: "exit 1\nits restart policy allows no other attempt",
		},
		"failed, and ran again": {
			policy: "none", ended: true, tasks: []swarm.Task{task("failed", "exit 1", time.Hour), task("complete", "", time.Minute)}, done: true,
		},
		"no node for it": {policy: "any", tasks: []swarm.Task{task("pending", nowhere, time.Hour)}, later: time.Second},
		"no node for it since a while": {
			policy: "any", tasks: []swarm.Task{task("pending", nowhere, time.Hour)}, later: unschedulableTimeout, fails: "service db: " + nowhere,
		},
	} {
		s := swarm.Service{Spec: swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: "db"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
			TaskTemplate: swarm.TaskSpec{RestartPolicy: &swarm.RestartPolicy{Condition: c.policy}},
		}}
		w := newWatch("id")
		w.stableFor, w.placementTimeout, w.mustComplete = 0, unschedulableTimeout, c.ended
		err := w.observe(s, c.tasks, nil, nodes, now)
		if err == nil && c.later > 0 {
			err = w.observe(s, c.tasks, nil, nodes, now.Add(c.later))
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
			RestartPolicy: &swarm.RestartPolicy{MaxAttempts: new(uint64(1))},
			Placement:     &swarm.Placement{Constraints: []string{"node.role==manager"}},
		},
	}}
	ready := swarm.NodeStatus{State: swarm.NodeStateReady}
	nodes := []swarm.Node{
		{ID: "m", Spec: swarm.NodeSpec{Role: "manager"}, Status: ready}, {ID: "w", Spec: swarm.NodeSpec{Role: "worker"}, Status: ready},
	}
	tasks := []swarm.Task{
		{ID: "a", NodeID: "m", DesiredState: "running", Status: swarm.TaskStatus{State: "running"}},
		{ID: "b", NodeID: "w", DesiredState: "shutdown", Status: swarm.TaskStatus{State: "failed", Err: "exit 1"}},
	}
	w := newWatch("id")
	w.stableFor = 0
	if err := w.observe(s, tasks, nil, nodes, time.Now()); err != nil || !w.done {
		t.Errorf("on managers only: %v, %v", w.progress, err)
	}
	s.Spec.TaskTemplate.Placement = nil
	if err := w.observe(s, tasks, nil, nodes, time.Now()); err == nil || !strings.Contains(err.Error(), "exit 1") {
		t.Errorf("on all nodes: %v, %v", w.progress, err)
	}
}

// TestScalingDownWaitsForTheTasks checks that scaling to 0 returns only after the tasks have stopped, so that their
// files can be copied.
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
		err := w.observe(s, tasks, nil, []swarm.Node{{ID: "n", Status: swarm.NodeStatus{State: c.node}}}, time.Now())
		if err != nil || w.progress.String() != c.want || w.done != strings.Contains(c.want, "converged") {
			t.Errorf("task %s, node %s: %v, done %t, %v", c.task, c.node, w.progress, w.done, err)
		}
	}
}

// TestProgressIsTrue: tasks of earlier releases are neither hidden nor taken for the current one.
func TestProgressIsTrue(t *testing.T) {
	now := time.Now()
	nodes := []swarm.Node{{ID: "n", Status: swarm.NodeStatus{State: swarm.NodeStateReady}}}
	task := func(id string, state swarm.TaskState, age time.Duration) swarm.Task {
		t := swarm.Task{
			ID: id, Slot: 1, NodeID: "n", DesiredState: swarm.TaskStateRunning, Meta: swarm.Meta{CreatedAt: now.Add(-age)},
			Status: swarm.TaskStatus{State: state},
		}
		if state == swarm.TaskStateFailed {
			t.Status.Err = "task: non-zero exit (3)"
		}
		return t
	}
	for want, c := range map[string]struct {
		upToDate, others []swarm.Task
		update           swarm.UpdateState
	}{
		"m: 1/1 complete (converged)": {upToDate: []swarm.Task{task("a", "complete", 0)}},
		"m: 0/1 updated, 1 old task running (preparing)": {
			upToDate: []swarm.Task{task("b", "preparing", 0)}, others: []swarm.Task{task("a", "running", time.Hour)},
		},
		"m: 0/1 running": {upToDate: []swarm.Task{task("a", "complete", time.Hour)}, others: []swarm.Task{task("b", "complete", 0)}},
		"service m: the update is paused: stop; last failure: task: non-zero exit (3)": {
			upToDate: []swarm.Task{task("a", "failed", 0)}, update: swarm.UpdateStatePaused,
		},
		"service m was rolled back: stop; last failure: task: non-zero exit (3)": {
			others: []swarm.Task{task("a", "failed", 0)}, update: swarm.UpdateStateRollbackCompleted,
		},
	} {
		s := swarm.Service{UpdateStatus: &swarm.UpdateStatus{State: c.update, Message: "stop"}, Spec: swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: "m"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
			TaskTemplate: swarm.TaskSpec{RestartPolicy: &swarm.RestartPolicy{Condition: "none"}},
		}}
		w := newWatch("id")
		err := w.observe(s, c.upToDate, c.others, nodes, now)
		got := w.progress.String()
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestConvergeKeepsWatchingThroughALeaderChange(t *testing.T) {
	w := &watch{stableFor: time.Second, known: map[string]bool{}}
	s := swarm.Service{
		ID: "s", Spec: swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: "web"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
		},
	}
	now := time.Unix(1e9, 0)
	running := []swarm.Task{
		{ID: "t", ServiceID: "s", Slot: 1, NodeID: "n1", DesiredState: "running", Status: swarm.TaskStatus{State: "running"}},
	}
	node := swarm.Node{ID: "n1", Status: swarm.NodeStatus{State: swarm.NodeStateReady}}
	if err := w.observe(s, running, nil, []swarm.Node{node}, now); err != nil || w.done || w.progress.state != "staying up" {
		t.Fatalf("%v %+v", err, w)
	}
	if err := w.tolerate(t.Context(), errors.New("refused")); err == nil {
		t.Error("an error that stays was passed over")
	}
	if err := w.observe(s, nil, nil, []swarm.Node{node}, now.Add(time.Second)); err != nil || w.done || w.progress.running != 0 {
		t.Fatalf("%v %+v", err, w)
	}
	if err := w.observe(s, running, nil, []swarm.Node{node}, now.Add(2*time.Second)); err != nil || w.done {
		t.Fatalf("it counts as kept although it was interrupted: %v %+v", err, w)
	}
	if err := w.observe(s, running, nil, []swarm.Node{node}, now.Add(3*time.Second)); err != nil || !w.done {
		t.Fatalf("%v %+v", err, w)
	}
}

// TestOutageIsNotTimeUp checks that the monitor period starts again after the managers or the task's node were away.
func TestOutageIsNotTimeUp(t *testing.T) {
	const monitor, begin, end = 40 * time.Second, 10 * time.Second, 80 * time.Second
	for _, outage := range []string{"requests fail", "requests block", "node unknown", "node disconnected"} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			d, err := client.New(client.WithAPIVersion("1.44"), client.WithHTTPClient(&http.Client{
				Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
					response, node := httptest.NewRecorder(), swarm.NodeStateReady
					response.Header().Set("Content-Type", "application/json")
					if now := time.Since(start); now >= begin && now < end {
						switch outage {
						case "requests fail":
							http.Error(response, "no leader", http.StatusServiceUnavailable)
							return response.Result(), nil
						case "requests block":
							time.Sleep(end - now)
						default:
							node = swarm.NodeState(strings.TrimPrefix(outage, "node "))
						}
					}
					err := json.NewEncoder(response).Encode(map[string]any{
						"web": swarm.Service{ID: "web", Spec: swarm.ServiceSpec{
							Annotations: swarm.Annotations{Name: "web"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
							UpdateConfig: &swarm.UpdateConfig{Monitor: monitor},
						}},
						"tasks": []swarm.Task{{ID: "t", Slot: 1, NodeID: "n", DesiredState: "running", Status: swarm.TaskStatus{State: "running"}}},
						"nodes": []swarm.Node{{ID: "n", Status: swarm.NodeStatus{State: node}}},
					}[path.Base(r.URL.Path)])
					return response.Result(), err
				}),
			}))
			if err != nil {
				t.Fatal(err)
			}
			err = Wait(t.Context(), d, []string{"web"}, func([]string) {})
			if took := time.Since(start); err != nil || took < end+monitor || took > end+monitor+time.Second {
				t.Errorf("%s: the wait ended after %v with %v, want %v", outage, took, err, end+monitor)
			}
		})
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestTransientErrorsOfSkepAPI(t *testing.T) {
	for status, want := range map[int]bool{400: false, 403: false, 500: true, 501: false, 503: true} {
		if got := Transient(fmt.Errorf("refresh: %w", &skepclient.Error{StatusCode: status})); got != want {
			t.Errorf("status %d: transient is %t", status, got)
		}
	}
}
