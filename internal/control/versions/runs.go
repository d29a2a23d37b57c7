package versions

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// OnlyRanSince reports whether a scheduled job has had its present spec since a version. Each run gives the job a new
// version, which must not make a deployment fail as out of sequence.
func OnlyRanSince(s *api.Service, version *api.Version) bool {
	// The version of a spec is that of the service before it got the spec, except after a rollback.
	return model.Scheduled(s.GetSpec()) && s.GetUpdateStatus() == nil &&
		version.GetIndex() > s.GetSpecVersion().GetIndex() && version.GetIndex() <= s.GetMeta().GetVersion().GetIndex()
}
