package sched

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

func TestGitJobNeedsANodeThatHoldsCommits(t *testing.T) {
	job := &api.Task{Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: model.GitImage}}}}
	for _, c := range []struct {
		swarm feature.Level
		node  string
		fits  bool
	}{{feature.LevelStandby, "20", true}, {feature.LevelSafeguards, "20", false}, {feature.LevelSafeguards, "21", true}} {
		s, engine := newCluster().state, &api.EngineDescription{Labels: map[string]string{model.GitLabel: "1", feature.LevelLabel: c.node}}
		s.SetLevel(c.swarm)
		if s.gitImage(job).fits(newNode(&api.Node{Description: &api.NodeDescription{Engine: engine}})) != c.fits {
			t.Errorf("wrong for %+v", c)
		}
	}
}
