package releases

import (
	"context"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Promote implements skepv1.HistoryServer. The orchestrator acts on the message that it leaves in the update status.
func (h *History) Promote(ctx context.Context, req *skepv1.PromoteRequest) (*skepv1.PromoteResponse, error) {
	if err := txn.RequireID(req.GetServiceId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := h.ops.State().Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot().Service(req.GetServiceId())
		name := model.NameOf(s)
		switch {
		case s == nil:
			return model.NotFoundError("service", req.GetServiceId())
		case s.GetUpdateStatus().GetState() == api.UpdateStatus_PAUSED:
			return model.Errorf(model.Precondition, "the update of service %s is paused: run `skep resume %[1]s` first", name)
		case !model.InCanary(s):
			return model.Errorf(model.Precondition, "service %s has no canaries to promote: they start when a service with the label %s is updated",
				name, model.CanaryLabel)
		case !model.Promotable(s):
			_, state, _ := strings.Cut(s.GetUpdateStatus().GetMessage(), "; ")
			step := "wait"
			if strings.HasSuffix(state, orch.NoRoomForCanary) {
				step = "raise the limit"
			}
			return model.Errorf(model.Precondition, "the canaries of service %s are not ready (%s): %s, or run `skep rollback %[1]s`",
				name, state, step)
		}
		s = model.Clone(s)
		s.UpdateStatus.Message = model.CanaryPromoted
		return tx.Update(s)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.PromoteResponse{ServiceId: req.GetServiceId()}, nil
}
