package versions

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file keeps the secrets and configs in the target of a rollback up to date. It refers to the current values of
// rotated secrets, unless the new value was introduced by the unsuccessful update itself.

// refreshedVersion is the version of a previous spec that has been changed. No service has been written at this index of
// the log, so no existing task counts as up to date for it.
const refreshedVersion = 1

// RefreshPrevious points a service's previous spec at the current values of its secrets, and reports whether that
// changed it. The secrets named in except keep their values, if those still exist.
func RefreshPrevious(s *store.Snapshot, service *api.Service, except ...string) bool {
	previous := rollback.WithCurrentPayloads(s, service.GetPreviousSpec(), except...)
	if proto.Equal(previous, service.GetPreviousSpec()) {
		return false
	}
	service.PreviousSpec, service.PreviousSpecVersion = previous, &api.Version{Index: refreshedVersion}
	return true
}

// valuesOfFailedRotation returns the names of the secrets whose rotation has failed in a service, and whose new values
// its next spec keeps. A later update does not make them a target for rollbacks.
func valuesOfFailedRotation(s *store.Snapshot, service *api.Service, next *api.ServiceSpec) []string {
	hasFailed := rollout.Verdict(rollout.Current(rollout.Of(s, service))) == rollout.VerdictFailed
	if service.GetPreviousSpec() == nil || !hasFailed || !rollback.FailedRotation(s, service) {
		return nil
	}
	changed := history.NewValues(service.GetSpec(), next)
	return slices.DeleteFunc(history.NewValues(service.GetPreviousSpec(), service.GetSpec()), func(name string) bool {
		return slices.Contains(changed, name)
	})
}
