package volumemover

import (
	"context"
	"log/slog"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// measureCandidates has nodes measure the copies between which a user must choose, until ctx ends.
func (m *Mover) measureCandidates(ctx context.Context) {
	cursor := m.cfg.State.Follow()
	waiting := map[string]bool{} // IDs of tasks
	for reset := true; ; {
		s := cursor.Snapshot()
		if reset {
			for t := range s.Tasks() {
				waiting[t.GetId()] = true
			}
		}
		for id := range waiting {
			if t := s.Task(id); t == nil || t.GetStatus().GetErr() == "" || model.Started(t) || volumes.Locate(s, t).Undecided == "" {
				delete(waiting, id)
			} else {
				m.measure(ctx, s, t)
			}
		}
		for due := false; !due; {
			events, lost, err := cursor.Next(ctx)
			if err != nil {
				return
			}
			reset, due = lost, lost || len(waiting) > 0 && slices.ContainsFunc(events, volumes.Concerns)
			for _, e := range events {
				if t, ok := e.New.(*api.Task); ok && t.GetStatus().GetErr() != "" && volumespec.HasNodeVolume(t.GetSpec()) {
					waiting[t.GetId()], due = true, true
				}
			}
		}
	}
}

// measure records the sizes of the copies of a task's volumes, as far as their nodes answer.
func (m *Mover) measure(ctx context.Context, s *store.Snapshot, t *api.Task) {
	for nodeID, names := range volumes.Unmeasured(s, t) {
		if transfers.CheckNode(s.Node(nodeID)) != nil {
			continue
		}
		reply, err := m.call(ctx, nodeID, &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE, Names: names})
		if err == nil {
			err = m.update(ctx, func(tx *store.Tx) error { return volumes.Measure(tx, m.cfg.Random, nodeID, names, reply.GetVolumes()) })
		}
		if err != nil && ctx.Err() == nil {
			m.cfg.Log.Warn("copies of volumes not measured", slog.String("node_id", nodeID), slog.Any("error", err))
		}
	}
}
