package releases

import (
	"context"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// GetRollout implements skepv1.HistoryServer.
func (h *History) GetRollout(ctx context.Context, req *skepv1.GetRolloutRequest) (*skepv1.RolloutProgress, error) {
	service, s, err := txn.Read[*api.Service](ctx, h.ops.State(), model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	record := rollout.Of(s, service)
	r := rollout.Current(record)
	switch {
	case req.GetId() != 0:
		r = rollout.Find(record, req.GetId())
	case req.GetServiceVersion() != 0:
		r = rollout.After(record, req.GetServiceVersion())
	}
	if r == nil {
		return nil, wire.ToStatus(model.Errorf(model.Precondition,
			"service %s has no such rollout: later ones may have replaced it, which `skep history %[1]s` shows", model.NameOf(service)))
	}
	progress := health.ProgressOf(s, service, time.Now())
	progress.Rollout, progress.Next = r, rollout.Find(record, r.GetId()+1)
	progress.NeedsChoice = neededChoice(s, service)
	return progress, nil
}
