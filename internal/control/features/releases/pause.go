package releases

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/jobs"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// SetPaused implements skepv1.HistoryServer.
func (h *History) SetPaused(ctx context.Context, req *skepv1.SetPausedRequest) (*skepv1.SetPausedResponse, error) {
	if all := h.ops.State().Unscoped(); workload.Scheduled(all.View().Service(req.GetServiceId()).GetSpec()) && !req.GetForce() {
		return jobs.New(all, rand.Reader).SetPaused(ctx, req)
	}
	resp := new(skepv1.SetPausedResponse)
	err := h.changeRollout(ctx, req.GetServiceId(), func(name string, r *skepv1.Rollout) error {
		switch {
		case req.GetPaused() && req.GetForce():
			return model.Invalidf("service %s: force applies only to resuming an update", name)
		case req.GetPaused():
			if !rollout.Pause(r, cmp.Or(wire.PrincipalOf(ctx).GetWho(), "a manager")) {
				return model.Errorf(model.Precondition, "service %s has no update in progress to pause", name)
			}
		case req.GetForce():
			if !rollout.Force(r) {
				return model.Errorf(model.Precondition, "service %s has no update in progress", name)
			}
		case !rollout.Resume(r):
			return model.Errorf(model.Precondition, "service %s has no paused update%s", name, waitingHint(r))
		}
		resp.State = strings.ToLower(rollout.State(r).String())
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

func waitingHint(r *skepv1.Rollout) string {
	if text := r.GetWaiting().GetText(); text != "" {
		return "; its " + rollout.Noun(r) + " is waiting: " + text
	}
	return ""
}

// changeRollout applies a user's command to the current rollout of a service.
func (h *History) changeRollout(ctx context.Context, serviceID string, change func(name string, r *skepv1.Rollout) error) error {
	if err := txn.RequireID(serviceID); err != nil {
		return wire.ToStatus(err)
	}
	return wire.ToStatus(h.ops.State().Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot().Service(serviceID)
		if s == nil {
			return model.NotFoundError("service", serviceID)
		}
		s, record := model.Clone(s), rollout.Of(tx.Snapshot(), s)
		if err := change(model.NameOf(s), rollout.Current(record)); err != nil {
			return err
		}
		if err := rollout.Save(tx, s, record); err != nil {
			return err
		}
		return tx.Update(s)
	}))
}
