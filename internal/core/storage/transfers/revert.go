package transfers

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Revertible returns the transfer to whose old copy a revert of a slot returns, or nil. The slot's service may have had
// another name then.
//
// That is the last transfer, unless it is a revert itself. Further reverts go back through the earlier restores, and
// then through the copies that the reverts have replaced, oldest first. So each of these copies can be reached.
func Revertible(s *store.Snapshot, slot volumes.Slot) *skepv1.VolumeTransfer {
	current := volumes.Find(s, slot.GetService(), slot.GetSlot()).GetCurrent()
	inUse := func(v *skepv1.TransferredVolume) bool {
		return slices.ContainsFunc(current.GetVolumes(), func(c *skepv1.LocalVolume) bool { return c.GetId() == v.GetNewId() })
	}
	kept := slices.DeleteFunc(List(s.Whole()), func(t *skepv1.VolumeTransfer) bool {
		return !Retains(s, t) || !Involves(t, slot) && !slices.ContainsFunc(t.GetVolumes(), inUse)
	})
	if len(kept) == 0 {
		return nil
	}
	last := kept[len(kept)-1]
	isLost := current.GetLost() || !model.NodeReady(s.Node(current.GetNodeId())) // the copy that was in use last replaces it best
	if last.GetKind() != skepv1.VolumeTransfer_REVERT || isLost {
		return last
	}
	kept = slices.DeleteFunc(kept, func(t *skepv1.VolumeTransfer) bool { return t != last && !isWithinReach(s, t, current) })
	for _, t := range slices.Backward(kept) {
		if t.GetKind() == skepv1.VolumeTransfer_RESTORE {
			return t
		}
	}
	return kept[slices.IndexFunc(kept, func(t *skepv1.VolumeTransfer) bool { return t.GetKind() == skepv1.VolumeTransfer_REVERT })]
}

// isWithinReach reports whether a slot can leave its current copy for the old one of a transfer: that is on the same
// node, or else on one that takes tasks, and has all the slot's volumes.
func isWithinReach(s *store.Snapshot, t *skepv1.VolumeTransfer, current *skepv1.VolumeCopy) bool {
	from := s.Node(t.GetFromNodeId())
	staysBehind := func(v *skepv1.LocalVolume) bool { return !slices.Contains(Names(t), v.GetName()) }
	return from.GetId() == current.GetNodeId() || model.TakesTasks(from) && !slices.ContainsFunc(current.GetVolumes(), staysBehind)
}

// NewRevert returns a transfer to the old copy of the one that is Revertible for a slot.
func NewRevert(s *store.Snapshot, slot volumes.Slot) (*skepv1.VolumeTransfer, error) {
	earlier := Revertible(s, slot)
	// The copy of a transfer before a failover is only a last resort.
	if last := lastFailover(s, slot); last != nil && (earlier == nil || model.NodeReady(s.Node(last.GetToNodeId()))) {
		return nil, model.Errorf(model.NotFound, "a failover is not reverted: when node %s is back, switch to its data with "+
			"`skep volume assign %s %[1]s`", last.GetFrom(), volumes.SlotName(slot))
	}
	if earlier == nil {
		return nil, model.Errorf(model.NotFound, "%s has no earlier copy: a move or a restore keeps one for a day, on a node of the swarm",
			volumes.SlotName(slot))
	}
	return RevertTo(s, slot, earlier)
}

// RevertTo returns a transfer of a slot to the old copy of an earlier one, which Retains that.
func RevertTo(s *store.Snapshot, slot volumes.Slot, earlier *skepv1.VolumeTransfer) (*skepv1.VolumeTransfer, error) {
	if earlier.GetCleanup() {
		return nil, model.Errorf(model.Precondition, "node %s has not confirmed the end of the %s yet: try again when it is reachable",
			earlier.GetFrom(), Title(earlier))
	}
	t, err := New(s, skepv1.VolumeTransfer_REVERT, slot)
	t.Reverts, t.ToNodeId, t.To = earlier.GetId(), earlier.GetFromNodeId(), earlier.GetFrom()
	for _, v := range earlier.GetVolumes() {
		t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: v.GetName(), Labels: v.GetLabels()})
	}
	return t, err
}

// Retains reports whether a node of the swarm still has the copy that a transfer replaced.
func Retains(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	return t.GetStep() == skepv1.VolumeTransfer_DONE && HasSource(t) && s.Node(t.GetFromNodeId()) != nil &&
		len(t.GetVolumes()) > 0 && !t.GetInPlace() &&
		!slices.ContainsFunc(t.GetVolumes(), func(v *skepv1.TransferredVolume) bool { return v.GetOldId() == "" })
}
