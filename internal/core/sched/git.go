package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

// SetLevel sets the swarm's feature level. Pending tasks are retried if it changed.
func (s *State) SetLevel(level feature.Level) {
	if s.level != level {
		s.level = level
		s.tryAll()
	}
}

// gitImage rejects the nodes that cannot run a job of `skep git`. A job runs its node's programs, and older ones would
// deploy a commit that must be held.
func (s *State) gitImage(t *api.Task) filter {
	if t.GetSpec().GetContainer().GetImage() != model.GitImage {
		return filter{}
	}
	needed := feature.LevelReleases
	if s.level >= feature.LevelSafeguards {
		needed = feature.LevelSafeguards
	}
	why := plural("the program skep-git of Skep " + feature.SinceVersion(needed) + " or later is not installed on %s")
	return filter{"Git", why, func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[model.GitLabel] != "" && feature.LevelOf(n.GetDescription()) >= needed
	}}
}
