package backups

import (
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// shrinkFactor is by how much a backup must be smaller than an earlier one to suggest that data was lost.
const shrinkFactor = 10

// Larger returns an earlier backup that is so much larger than the newest that nothing may be deleted, or nil. The list
// is ordered by time. Dumps are compared only with dumps, and a backup whose size a user has accepted hides earlier ones.
func Larger(list []*skepv1.VolumeBackup) *skepv1.VolumeBackup {
	for _, b := range slices.Backward(list) {
		newest := list[len(list)-1]
		if IsDump(b) == IsDump(newest) && b.GetBytes()/shrinkFactor > newest.GetBytes() {
			return b
		}
		if b.GetSizeAccepted() {
			break
		}
	}
	return nil
}

// IsDump reports whether a backup holds the output of a command instead of volumes.
func IsDump(b *skepv1.VolumeBackup) bool { return Mode(b.GetMode()) == Dump }

// Select returns the backup that a user means. The list is ordered by time.
func Select(list []*skepv1.VolumeBackup, selector *skepv1.BackupSelector) (*skepv1.VolumeBackup, error) {
	name, id := selector.GetName(), strings.ToLower(selector.GetSnapshot())
	matching := slices.DeleteFunc(slices.Clone(list), func(b *skepv1.VolumeBackup) bool {
		return !strings.HasPrefix(b.GetSnapshot(), id) || selector.GetAt() != nil && b.GetTime().AsTime().After(selector.GetAt().AsTime())
	})
	switch {
	case len(list) == 0:
		return nil, model.Errorf(model.NotFound, "%s has no backups on the target. If its service was renamed, give the former name", name)
	case len(matching) == 0 && id != "":
		return nil, model.Errorf(model.NotFound, "%s has no backup %.64q: `skep volume backups %[1]s` lists them", name, id)
	case len(matching) == 0:
		return nil, model.Errorf(model.NotFound, "%s has no backup that old: its oldest is from %s", name,
			list[0].GetTime().AsTime().Format(time.RFC3339))
	case len(matching) > 1 && id != "":
		return nil, model.Errorf(model.Invalid, "%d backups of %s have IDs that begin with %s: give more of it", len(matching), name, id)
	}
	if larger := Larger(list); larger != nil && id == "" && selector.GetAt() == nil {
		return nil, model.Errorf(model.Precondition, "the newest backup of %s is less than a tenth of backup %.8s, and may lack the data: "+
			"choose one with --backup; `skep volume backups %[1]s` lists them", name, larger.GetSnapshot())
	}
	return matching[len(matching)-1], nil
}
