package versions

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/autoscale"
	"github.com/skep-dev/skep/internal/core/model"
)

// Rebase returns the version against which to check an update from a client that has read the service at version read.
// The autoscaler and schedules write at any time, and `docker stack deploy` does not retry. So an update of an
// autoscaled service or a scheduled job conflicts only with another update or a rollback.
func Rebase(s *api.Service, read *api.Version) *api.Version {
	_, scaled := autoscale.Of(s.GetSpec())
	// A spec has the version that its author had read, so one that was written later has at least read. A rollback
	// restores an older version.
	if !scaled && !model.Scheduled(s.GetSpec()) || s.GetSpecVersion().GetIndex() >= read.GetIndex() ||
		read.GetIndex() > s.GetMeta().GetVersion().GetIndex() || s.GetUpdateStatus().GetState() >= api.UpdateStatus_ROLLBACK_STARTED {
		return read
	}
	return s.GetMeta().GetVersion()
}
