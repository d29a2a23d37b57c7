// Package oldslots gives tests a short way to describe volumes: the record of a slot, which the migrations turn into those
// of its volumes. It has no state.
package oldslots

import (
	"crypto/rand"
	"fmt"
	"math"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Put stores the records of slots as Skep before 0.19.0 did, and migrates them. Slots that share a volume must be in
// one call.
func Put(tx *store.Tx, slots ...*skepv1.SlotVolumes) error {
	records := store.Collection[*skepv1.SlotVolumes]{Kind: model.SlotVolumesKind}
	for _, slot := range slots {
		if err := records.Put(tx, rand.Reader, fmt.Sprintf("%s/%d", slot.GetService(), slot.GetSlot()), slot); err != nil {
			return err
		}
	}
	if _, err := volumes.ConvertSlots(tx, rand.Reader, math.MaxInt); err != nil {
		return err
	}
	_, err := volumes.StoreHomes(tx, rand.Reader, math.MaxInt)
	return err
}
