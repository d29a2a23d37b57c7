package gitsource

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// HasSafeguards reports whether the swarm that gave an order has reached feature.LevelSafeguards.
func HasSafeguards(o *skepv1.GitOrder) bool {
	return feature.Level(o.GetLevel()) >= feature.LevelSafeguards
}

// CheckJobLevel fails if the job of a record still runs on a node below that level, and so would ignore a feature.
func CheckJobLevel(s *store.Snapshot, r *skepv1.GitRecord, what string) error {
	return CheckJobSupports(s, r, feature.LevelSafeguards, what)
}

// CheckJobSupports is CheckJobLevel for any level.
func CheckJobSupports(s *store.Snapshot, r *skepv1.GitRecord, level feature.Level, what string) error {
	s = s.Whole()
	for t := range s.TasksByService(r.GetServiceId()) {
		n := s.Node(t.GetNodeId())
		if n != nil && t.GetDesiredState() <= api.TaskState_RUNNING && feature.LevelOf(n.GetDescription()) < level {
			stack := r.GetSource().GetStack()
			return model.Errorf(model.Precondition, "the job of stack %s runs on node %s, which is too old for %s: "+
				"upgrade that node, or have an admin move the job with `skep restart %s`", stack, model.NodeName(n), what, JobName(stack))
		}
	}
	return nil
}
