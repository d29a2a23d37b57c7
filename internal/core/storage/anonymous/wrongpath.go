package anonymous

import (
	"fmt"
	"path"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// WrongPath says that a protected volume of a service is empty, while its tasks have written files that end with them.
// That is the mark of a volume that is mounted at the wrong path. It returns "" otherwise.
func WrongPath(s *store.Snapshot, service *api.Service, v *skepv1.AnonymousVolume) string {
	spec := service.GetSpec()
	mayBeData := v.GetFiles() > 0 && !v.GetKept() && !hostpath.IsTemporary(v.GetPath())
	if !mayBeData || model.IsJob(spec) || !volumes.Protects(s, spec) {
		return ""
	}
	meant := v.GetPath()
	if meant == Layer {
		meant = printable.Line(path.Dir(v.GetExample()))
	}
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if volumespec.IsLocalVolume(m) && slices.Contains(v.GetEmptyVolumes(), path.Clean(m.GetTarget())) {
			return fmt.Sprintf("its volume %s has no files, and is probably meant to be mounted at %s instead of %s",
				m.GetSource(), meant, m.GetTarget())
		}
	}
	return ""
}
