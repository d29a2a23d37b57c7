package versions

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Rebase returns the version against which to check an update from a client that has read the service at version read.
// The autoscaler, schedules and canaries write at any time, and `docker stack deploy` does not retry. So an update of
// such a service conflicts only with another update or a rollback.
func Rebase(state *store.Snapshot, s *api.Service, read *api.Version) *api.Version {
	_, scaled := autoscale.Of(s.GetSpec())
	busy := scaled || workload.Scheduled(s.GetSpec()) || rollout.HasCanaries(rollout.CurrentOf(state, s))
	// A spec has the version that its author had read, so one that was written later has at least read. A change that
	// continues an update keeps the version, so only the history shows it.
	if !busy || s.GetSpecVersion().GetIndex() >= read.GetIndex() || history.ChangedSince(state, s.GetId(), read) ||
		read.GetIndex() > s.GetMeta().GetVersion().GetIndex() {
		return read
	}
	return s.GetMeta().GetVersion()
}
