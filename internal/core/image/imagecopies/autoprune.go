package imagecopies

import (
	"io"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// UnusedPulled is what a node that is low on space calls the images that it has pulled and that nothing needs.
const UnusedPulled = "unused pulled images"

func autoPrune() store.Setting[*skepv1.AutoPrune] {
	return store.Setting[*skepv1.AutoPrune]{Kind: model.AutoPruneKind, Description: "whether nodes remove images when space is low"}
}

// AutoPrune reports whether nodes that are low on space remove images that are not Referenced. chosen is false
// in a swarm that is older than the setting, until an admin sets it.
func AutoPrune(s *store.Snapshot) (on, chosen bool) {
	stored := autoPrune().Get(s)
	return stored.GetOn(), stored != nil
}

// SetAutoPrune stores that setting. IDs are taken from random.
func SetAutoPrune(tx *store.Tx, random io.Reader, on bool) error {
	return autoPrune().Put(tx, random, &skepv1.AutoPrune{On: on})
}
