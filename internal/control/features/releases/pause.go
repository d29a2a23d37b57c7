package releases

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/jobs"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// SetPaused implements skepv1.HistoryServer. Resuming an update resets its failure count, so the failures that paused
// it do not pause it again.
func (h *History) SetPaused(ctx context.Context, req *skepv1.SetPausedRequest) (*skepv1.SetPausedResponse, error) {
	if err := txn.RequireID(req.GetServiceId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	if all := h.ops.State().Unscoped(); model.Scheduled(all.View().Service(req.GetServiceId()).GetSpec()) {
		return jobs.New(all, rand.Reader).SetPaused(ctx, req)
	}
	resp := new(skepv1.SetPausedResponse)
	err := h.ops.State().Update(ctx, func(tx *store.Tx) error {
		old := tx.Snapshot().Service(req.GetServiceId())
		if old == nil {
			return model.NotFoundError("service", req.GetServiceId())
		}
		next, message := otherPace(old.GetUpdateStatus().GetState(), req.GetPaused())
		if message == "" {
			return model.Errorf(model.Precondition, "%s", noPace(old, req.GetPaused()))
		}
		s := model.Clone(old)
		s.UpdateStatus.State, s.UpdateStatus.Message = next, message
		if req.GetPaused() {
			s.UpdateStatus.Message += " by " + cmp.Or(wire.PrincipalOf(ctx).GetWho(), "a manager")
		} else {
			s.UpdateStatus.StartedAt = timestamppb.New(orch.UpdateStart(tx.Snapshot().TasksByService(old.GetId()), tx.Now()))
		}
		resp.State = strings.ToLower(next.String())
		return tx.Update(s)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// otherPace returns an update's state and message after pausing or resuming it. The message is "" if that is invalid.
func otherPace(state api.UpdateStatus_UpdateState, pause bool) (api.UpdateStatus_UpdateState, string) {
	switch {
	case pause && state == api.UpdateStatus_UPDATING:
		return api.UpdateStatus_PAUSED, model.UpdatePausedByUser
	case pause && state == api.UpdateStatus_ROLLBACK_STARTED:
		return api.UpdateStatus_ROLLBACK_PAUSED, "rollback paused"
	case !pause && state == api.UpdateStatus_PAUSED:
		return api.UpdateStatus_UPDATING, "update in progress"
	case !pause && state == api.UpdateStatus_ROLLBACK_PAUSED:
		return api.UpdateStatus_ROLLBACK_STARTED, "rollback in progress"
	default:
		return state, ""
	}
}

func noPace(s *api.Service, pause bool) string {
	name := s.GetSpec().GetAnnotations().GetName()
	if pause {
		return "service " + name + " has no update in progress to pause"
	}
	return "service " + name + " has no paused update"
}
