package backups

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func dismissed() store.Setting[*skepv1.DismissedPlaces] {
	return store.Setting[*skepv1.DismissedPlaces]{Kind: model.DismissedPlacesKind, Description: "the data that may lack a backup"}
}

func placeKey(p *skepv1.Place) string { return p.GetService() + ":" + p.GetPath() }

// Unaccepted returns the uncovered places that no user has dismissed. Status has another note for anonymous volumes, once
// they have files.
func (inv *Inventory) Unaccepted() []*skepv1.Place {
	keys := dismissed().Get(inv.s).GetKeys()
	return slices.DeleteFunc(inv.Uncovered(""), func(p *skepv1.Place) bool {
		_, isDismissed := slices.BinarySearch(keys, placeKey(p))
		return isDismissed || p.GetKind() == skepv1.Place_ANONYMOUS_VOLUME
	})
}

// Dismiss accepts that the places which are uncovered now have no backup, and returns them.
func Dismiss(tx *store.Tx, random io.Reader) ([]*skepv1.Place, error) {
	places := Take(tx.Snapshot()).Uncovered("")
	var keys []string
	for _, p := range places {
		keys = append(keys, placeKey(p))
	}
	slices.Sort(keys)
	return places, dismissed().Put(tx, random, &skepv1.DismissedPlaces{Keys: slices.Compact(keys)})
}
