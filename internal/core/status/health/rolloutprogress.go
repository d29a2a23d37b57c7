package health

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// RolloutProgress returns the rollout of a service that a request selects, with the state of the service's tasks.
// routed is as in orch.View, and may be nil.
func RolloutProgress(
	s *store.Snapshot, req *skepv1.GetRolloutRequest, routed func(*api.Task) bool, now time.Time,
) (*skepv1.RolloutProgress, error) {
	service := s.Service(req.GetServiceId())
	if service == nil {
		return nil, model.NotFoundError("service", req.GetServiceId())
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
		return nil, model.Errorf(model.Precondition,
			"service %s has no such rollout: later ones may have replaced it, which `skep history %[1]s` shows", model.NameOf(service))
	}
	progress := ProgressOf(s, service, now)
	progress.Rollout, progress.Next = r, rollout.Find(record, r.GetId()+1)
	progress.NeedsChoice = neededChoice(s, service)
	for t := range s.TasksByService(service.GetId()) {
		if routed != nil && !routed(t) {
			progress.Unrouted++
		}
	}
	return progress, nil
}
