package backups

import (
	"fmt"
	"path"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// WrongPath says that the backups of a service store an empty volume, while its files are in an anonymous one. That is the
// mark of a volume that is mounted at the wrong path. It returns "" if they do not.
func WrongPath(s *store.Snapshot, service *api.Service, anonymous *skepv1.AnonymousVolume) string {
	c := selectionOf(service.GetSpec(), AllTarget(s))
	if anonymous.GetFiles() == 0 || c.dumps() || model.IsJob(c.spec) {
		return ""
	}
	for _, m := range c.spec.GetTask().GetContainer().GetMounts() {
		if slices.Contains(anonymous.GetEmptyVolumes(), path.Clean(m.GetTarget())) && c.place(m, nil).GetCoverage() == skepv1.Place_COVERED {
			return fmt.Sprintf("its backups have only volume %s, which has no files, and is probably meant to be mounted at %s instead of %s",
				m.GetSource(), anonymous.GetPath(), m.GetTarget())
		}
	}
	return ""
}
