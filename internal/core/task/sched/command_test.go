package sched

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

func TestInteractiveCommandAvoidsOlderNodes(t *testing.T) {
	container := new(api.ContainerSpec)
	command := &api.Task{
		ServiceAnnotations: &api.Annotations{Name: "db-run-x", Labels: map[string]string{workload.RunLabel: "db", workload.AttachLabel: "0x0"}},
		Spec:               &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}},
	}
	if interactiveCommand(command).fits != nil {
		t.Error("a command without input is restricted")
	}
	container.OpenStdin = true
	for level, want := range map[string]bool{"": false, "22": false, "23": true} {
		engine := &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: level}}
		if got := interactiveCommand(command).fits(&node{Node: &api.Node{Description: &api.NodeDescription{Engine: engine}}}); got != want {
			t.Errorf("a node of level %q fits: %t", level, got)
		}
	}
}
