package sched

import (
	"iter"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
)

// SetClusterVolumes adds the swarm's cluster volumes to a new State. Apply follows their changes.
func (s *State) SetClusterVolumes(volumes iter.Seq[*api.Volume]) {
	for v := range volumes {
		s.pool.SetVolume(v.GetId(), v)
	}
}

// clusterVolumes rejects the nodes on which a task cannot have its cluster volumes, with one filter for each reason.
func (s *State) clusterVolumes(t *api.Task) []filter {
	const name, reason = "Volumes", "cannot fulfill requested CSI volume mounts on %s"
	r := s.pool.Request(t)
	if r == nil {
		return nil
	}
	if r.Refusal != "" {
		return []filter{{name, func(n int) string { return plural(reason)(n) + ": " + r.Refusal }, func(*node) bool { return false }}}
	}
	var out []filter
	for why := range clustervol.Fits {
		out = append(out, filter{name, plural(why.String() + " on %s"), func(n *node) bool {
			_, fit := r.On(n.Node)
			return fit != why
		}})
	}
	return out
}

// giveVolumes modifies a task that is being assigned to a node on which its cluster volumes fit.
func (s *State) giveVolumes(t *api.Task, n *node) {
	r := s.pool.Request(t)
	if r == nil {
		return
	}
	t.Volumes, _ = r.On(n.Node)
	if s.pool.Fenced(t) {
		model.SetTaskLabel(t, volumespec.VolumeFenceLabel, "true")
	}
}
