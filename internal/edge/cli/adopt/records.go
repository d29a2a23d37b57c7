package adopt

import (
	"context"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// acceptCopies lets the services that have run on Skep before start on the volumes that were copied again. The swarm would
// otherwise take such a copy for a volume that has lost its data.
func (a *Adoption) acceptCopies(ctx context.Context) error {
	records, err := a.skep.ListVolumes(ctx, "")
	if err != nil {
		return fmt.Errorf("list the volumes of Skep's services: %w", err)
	}
	for _, slot := range records.GetSlots() {
		if !a.hasNewCopy(slot) {
			continue
		}
		_, err := a.skep.AssignVolumes(ctx, &skepv1.AssignVolumesRequest{
			Selector: &skepv1.SlotSelector{Service: slot.GetService(), Slot: new(slot.GetSlot())}, Node: a.node.Info.Swarm.NodeID,
		})
		if err != nil {
			return fmt.Errorf("assign the copied volumes to %s: %w", volumes.SlotName(slot), err)
		}
	}
	return nil
}

// hasNewCopy reports whether this run has replaced a volume of a slot, or an interrupted one may have.
func (a *Adoption) hasNewCopy(slot *skepv1.SlotVolumes) bool {
	current := slot.GetCurrent()
	if current.GetNodeId() != a.node.Info.Swarm.NodeID {
		return false
	}
	return slices.ContainsFunc(a.volumes, func(v *volumeCopy) bool {
		isOfSlot := slices.ContainsFunc(current.GetVolumes(), func(used *skepv1.LocalVolume) bool { return used.GetName() == v.name })
		return isOfSlot && (v.copies || slot.GetRemoved())
	})
}
