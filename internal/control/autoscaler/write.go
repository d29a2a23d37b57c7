package autoscaler

import (
	"context"
	"log/slog"
	"slices"
	"sort"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// step is a planned change of a service's replicas. write sets the remaining fields.
type step struct {
	service  *api.Service
	replicas uint64

	// written is the number that was stored, and refusal is why that is fewer than planned.
	written uint64
	refusal string
}

// write applies steps, in as many entries as they need. It skips a service that has changed since the decision; the
// next round decides again.
func (a *Autoscaler) write(ctx context.Context, steps []*step) error {
	for len(steps) > 0 {
		bytes := 0
		n := slices.IndexFunc(steps, func(s *step) bool {
			bytes += proto.Size(s.service)
			return bytes > replica.EntryBytes
		})
		if n < 0 {
			n = len(steps)
		}
		n = min(max(n, 1), replica.EntryObjects)
		if _, err := a.cfg.State.Update(ctx, func(tx *store.Tx) error {
			for _, s := range steps[:n] {
				if err := s.apply(ctx, tx); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			return err
		}
		for _, s := range steps[:n] {
			a.record(ctx, s)
		}
		steps = steps[n:]
	}
	return nil
}

// apply writes the planned count, or as much of it as admission control allows. Nothing else of the service changes,
// so its tasks, its update and its history are not affected.
func (s *step) apply(ctx context.Context, tx *store.Tx) error {
	present := s.service.GetSpec().GetReplicated().GetReplicas()
	s.written, s.refusal = present, ""
	stored := tx.Snapshot().Service(s.service.GetId())
	if !proto.Equal(stored.GetSpec(), s.service.GetSpec()) ||
		s.replicas < present && rollout.InProgress(stored) != rollout.InProgress(s.service) {
		return nil
	}
	scale := func(tx *store.Tx, n uint64) error {
		v := model.Clone(stored)
		v.Spec = autoscale.WithReplicas(v.GetSpec(), n)
		return tx.Update(v)
	}
	refused := func(n uint64) bool {
		trial := store.Begin(tx.Snapshot(), tx.Snapshot().Index()+1, tx.Now())
		err := scale(trial, n)
		if err == nil {
			err = admission.Check(ctx, trial)
		}
		if err != nil {
			s.refusal = strings.TrimPrefix(err.Error(), "service "+model.NameOf(stored)+": ")
		}
		return err != nil
	}
	s.written = s.replicas
	if s.replicas > present && refused(s.replicas) {
		s.written = present + uint64(sort.Search(int(s.replicas-present-1), func(i int) bool { return refused(present + uint64(i) + 1) }))
	}
	if s.written == present {
		return nil
	}
	return scale(tx, s.written)
}

// record logs and counts a step that was written.
func (a *Autoscaler) record(ctx context.Context, s *step) {
	present, direction := s.service.GetSpec().GetReplicated().GetReplicas(), "up"
	if s.written == present {
		return
	}
	if s.written < present {
		direction = "down"
	}
	a.changes.WithLabelValues(direction).Inc()
	a.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "service scaled", slog.String("service_id", s.service.GetId()),
		slog.String("service", model.NameOf(s.service)), slog.Uint64("from", present), slog.Uint64("to", s.written))
}
