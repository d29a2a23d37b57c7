package backups

import (
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Series identifies the backups in one repository of a target, and their status. It is named after one of the slots whose
// data it has.
type Series struct {
	Service string
	Slot    uint64
	// All is set if the repository is below all/, where a series begins that no label has asked for. It stays there when
	// labels are added, and one below volumes/ stays when they are removed.
	All bool
}

// OwnSeries returns the series below volumes/ that is named after a slot.
func OwnSeries(slot volumes.Slot) Series {
	return Series{Service: slot.GetService(), Slot: slot.GetSlot()}
}

// SeriesOf returns the series that a status, a locator or a place names.
func SeriesOf(m interface {
	GetSlot() *skepv1.Slot
	GetAll() bool
},
) Series {
	return Series{m.GetSlot().GetService(), m.GetSlot().GetSlot(), m.GetAll()}
}

// GetService implements volumes.Slot.
func (r Series) GetService() string { return r.Service }

// GetSlot implements volumes.Slot.
func (r Series) GetSlot() uint64 { return r.Slot }

// Path returns the path of its repository below the target. It also tells series apart.
func (r Series) Path() string {
	dir := "volumes/"
	if r.All {
		dir = "all/"
	}
	return dir + strings.ToLower(volumes.SlotName(r))
}

// Status returns its status, nil if it has none. The caller owns it.
func (r Series) Status(s *store.Snapshot) *skepv1.BackupStatus { return statuses().Get(s, r.key()) }

func (r Series) key() string {
	key := r.Service + "/" + strconv.FormatUint(r.Slot, 10)
	if r.All {
		key += "-all"
	}
	return key
}

// DirectoriesDir is the entry of a snapshot that has the directories of the node. No volume has such a name.
const DirectoriesDir = ".directories"

// EntryOf returns the directory of a snapshot that has a place as its entry _data: the name of a volume, or one below
// DirectoriesDir. The _data of a mounted file is that file.
func EntryOf(place string) string {
	if IsDirectory(place) {
		return DirectoriesDir + "/" + url.PathEscape(place)
	}
	return place
}

// Stored is a backup, or the result of one.
type Stored interface {
	GetVolumes() []string
	GetDirectories() []string
}

// Contains reports whether a backup, which may be nil, has the files of a volume or a directory.
func Contains(b Stored, place string) bool {
	return slices.Contains(b.GetVolumes(), place) || slices.Contains(b.GetDirectories(), place)
}
