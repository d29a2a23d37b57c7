package responses

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// maxRestart bounds how long the update of another service defers the verdict on a rollout.
const maxRestart = time.Minute

// SiblingRestarts reports whether another service in the stack of one has just begun an update, which may be why its
// routes fail. One whose own routes fail does not count, so that two never wait for each other. of returns the
// responses of a service.
func SiblingRestarts(s *store.Snapshot, service *api.Service, of func(serviceID string) []*skepv1.RouteResponses, now time.Time) bool {
	stack := stackname.FromLabel(service.GetSpec().GetAnnotations())
	if stack == "" {
		return false
	}
	for other := range s.ServicesOfStack(stack) {
		isUpdating := other.GetId() != service.GetId() && rollout.ShowsUpdate(other)
		beganRecently := isUpdating && now.Sub(other.GetUpdateStatus().GetStartedAt().AsTime()) < maxRestart
		if beganRecently && len(Failing(of(other.GetId()), func(uint64) bool { return true })) == 0 {
			return true
		}
	}
	return false
}
