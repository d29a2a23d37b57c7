package releases

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Promote implements skepv1.HistoryServer.
func (h *History) Promote(ctx context.Context, req *skepv1.PromoteRequest) (*skepv1.PromoteResponse, error) {
	err := h.changeRollout(ctx, req.GetServiceId(), func(name string, r *skepv1.Rollout) error {
		switch {
		case rollout.Promote(r):
			return nil
		case r.GetPaused() && !rollout.IsRollback(r):
			return model.Errorf(model.Precondition, "the update of service %s is paused: run `skep resume %[1]s` first", name)
		case !rollout.HasCanaries(r):
			return model.Errorf(model.Precondition, "service %s has no canaries to promote: they start when a service with the label %s is updated",
				name, workload.CanaryLabel)
		}
		step := "wait"
		if r.GetWaiting().GetCode() == skepv1.RolloutWait_CODE_CANARY_QUOTA {
			step = "raise the limit"
		}
		return model.Errorf(model.Precondition, "the canaries of service %s are not ready (%s): %s, or run `skep rollback %[1]s`",
			name, rollout.Details(r), step)
	})
	if err != nil {
		return nil, err
	}
	return &skepv1.PromoteResponse{ServiceId: req.GetServiceId()}, nil
}
