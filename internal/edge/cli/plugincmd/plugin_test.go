package plugincmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestServiceName(t *testing.T) {
	for plugin, want := range map[string]string{
		"loki:latest":                         "plugin-loki",
		"registry.example:5000/a/b_c:1.2":     "plugin-registry-example-5000-a-b-c-1-2",
		"a/" + strings.Repeat("b", 55) + ":1": "plugin-" + strings.Repeat("b", 54) + "-1",
	} {
		if got := serviceName(plugin); got != want {
			t.Errorf("%s: %s, want %s", plugin, got, want)
		}
	}
}

func TestWithSettings(t *testing.T) {
	got, err := withSettings([]string{"A=1", "AB=2"}, []string{"A=x=y", "C="})
	if want := []string{"AB=2", "A=x=y", "C="}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v, want %q", got, err, want)
	}
	if _, err := withSettings(nil, []string{"A"}); err == nil {
		t.Error("a setting without a value is accepted")
	}
}

func TestDescribe(t *testing.T) {
	task := func(state swarm.TaskState, err string) swarm.Task {
		return swarm.Task{Status: swarm.TaskStatus{State: state, Err: err}}
	}
	failed := task(swarm.TaskStateFailed, "it exited")
	for _, c := range []struct {
		node       swarm.NodeState
		tasks      []swarm.Task
		state, err string
	}{
		{swarm.NodeStateReady, []swarm.Task{task(swarm.TaskStateRunning, ""), failed}, "running", ""},
		{swarm.NodeStateReady, []swarm.Task{task(swarm.TaskStateReady, ""), failed}, "ready", "it exited"},
		{swarm.NodeStateReady, []swarm.Task{task(swarm.TaskStateShutdown, "")}, "kept", ""},
		{swarm.NodeStateDown, []swarm.Task{task(swarm.TaskStateRunning, "")}, "unknown", ""},
	} {
		if got := describe(swarm.Service{}, swarm.Node{Status: swarm.NodeStatus{State: c.node}}, c.tasks); got.State != c.state || got.Error != c.err {
			t.Errorf("%+v, want %s, %q", got, c.state, c.err)
		}
	}
}
