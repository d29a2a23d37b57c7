package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// waitsForStack returns the reason why a service's tasks are held back because stopping tasks of its stack still
// count against the stack's limits. It returns "" if none are held back for that reason.
func waitsForStack(s *store.Snapshot, service *api.Service) string {
	limits := quotas.Of(s, service.GetSpec().GetAnnotations().GetName())
	held := func(t *api.Task) bool {
		return t.GetDesiredState() == api.TaskState_READY && !model.Terminal(t.GetStatus().GetState())
	}
	if len(limits) == 0 || !slices.ContainsFunc(slices.Collect(s.TasksByService(service.GetId())), held) {
		return ""
	}
	gone := func(yield func(string) bool) {
		seen := map[string]bool{}
		for t := range s.Whole().Tasks() {
			if id := t.GetServiceId(); !seen[id] && s.Whole().Service(id) == nil {
				seen[id] = true
				if !yield(id) {
					return
				}
			}
		}
	}
	if turn := quotas.HeadroomOf(s, service, gone, nil); turn.Tasks > 0 || turn.Passing == 0 {
		return ""
	}
	return fmt.Sprintf("its tasks start when other tasks of %s have stopped: running both would exceed the %s's limit",
		limits[0], limits[0].Kind())
}
