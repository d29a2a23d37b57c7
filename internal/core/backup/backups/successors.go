package backups

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// The tags of the snapshot that points from a slot's repository to that of its successor. A new swarm knows nothing of a
// rename, and cannot list the repositories of a target.
const (
	// SuccessorTag has the name of the slot whose backups continue these.
	SuccessorTag = "successor"
	// SupersedesTag has the ID of the last backup that they supersede.
	SupersedesTag = "supersedes"
)

// Predecessors returns the status of each series that has ended, and is named after another slot with a volume of a slot.
// The service of that was removed, or has no schedule any more.
func Predecessors(s *store.Snapshot, record *skepv1.SlotVolumes) (list []*skepv1.BackupStatus) {
	for _, other := range sharers(volumes.List(s, ""), record) {
		if !strings.EqualFold(other.GetService(), record.GetService()) && !HasOwn(s, volumes.Service(s, other)) {
			list = append(list, statusesOf(s, other)...)
		}
	}
	if len(list) == 0 {
		return nil
	}
	inv := Take(s)
	return slices.DeleteFunc(list, func(status *skepv1.BackupStatus) bool { return inv.Continues(SeriesOf(status)) })
}
