package sched

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

func TestGitJobNeedsANodeThatHoldsCommits(t *testing.T) {
	job := &api.Task{Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: model.GitImage}}}}
	for level, want := range map[string]bool{"21": false, "22": true} {
		engine := &api.EngineDescription{Labels: map[string]string{model.GitLabel: "1", feature.LevelLabel: level}}
		if gitImage(job).fits(newNode(&api.Node{Description: &api.NodeDescription{Engine: engine}})) != want {
			t.Errorf("a node of level %s fits: %v", level, !want)
		}
	}
}
