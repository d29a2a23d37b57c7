package volumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file words the commands that messages advise, so that they work as they are printed.

// AssignAdvice returns the command that takes a slot to a node, after what must be done first. It begins with a verb.
func AssignAdvice(s *store.Snapshot, slot Slot, nodeID string) string {
	rs := open(s)
	n, service := rs.s.Node(nodeID), Service(rs.s, slot)
	node := model.NodeName(n)
	var before string
	switch {
	case down(n):
		before = "bring node " + node + " back and "
	case n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE:
		before = "let node " + node + " run tasks again and "
	case service != nil && !rs.query(service.GetSpec(), standIn(service, slot.GetSlot())).eligible(&nodeCopy{NodeId: nodeID}):
		before = "allow node " + node + " in its constraints and "
	}
	return fmt.Sprintf("%srun `skep volume assign %s %s`", before, SlotName(slot), node)
}

// AssignRemark returns a sentence that names the data which an assignment of a slot can leave behind, or "". It omits the
// slot's own copies of the named volumes, and begins with a period.
func AssignRemark(s *store.Snapshot, slot Slot, named ...string) string {
	return open(s).assignRemark(slot, func(r *record, c *nodeCopy) bool {
		return slices.Contains(named, c.GetName()) && c.GetNodeId() == consumerOf(r, slot).GetNodeId()
	})
}

// assignRemark is AssignRemark for the copies that are not named.
func (rs *recordSet) assignRemark(slot Slot, isNamed func(*record, *nodeCopy) bool) string {
	var mounts []mount
	if service := Service(rs.s, slot); service != nil {
		mounts = mountsOf(standIn(service, slot.GetSlot()))
	} else {
		for _, u := range inUse(rs.uses(slot)) {
			mounts = append(mounts, mount{name: u.record.GetName()})
		}
	}
	var others []string
	for _, m := range mounts {
		r := rs.get(m.name)
		own := cmp.Or(copyOn(r, consumerOf(r, slot).GetNodeId()), homeOf(r))
		for _, c := range r.GetCopies() {
			goesAlong := m.shared() && (c == homeOf(r) || anyOn(r, c, func(u *consumer) bool { return writes(u) && rs.shares(u) }))
			isData := hasData(c) && !isPin(m.name)
			if isData && (c == own || goesAlong) && !isNamed(r, c) {
				others = append(others, fmt.Sprintf("volume %s on node %s", c.GetName(), c.GetHostname()))
			}
		}
	}
	if len(others) == 0 {
		return ""
	}
	return ". That can also leave " + strings.Join(others, " and ") + " unused"
}

// remarkBesides is assignRemark for a message that names some copies.
func (q *query) remarkBesides(named ...*nodeCopy) string {
	return q.assignRemark(q.slot, func(_ *record, c *nodeCopy) bool { return slices.Contains(named, c) })
}

// MoveAdvice returns the command that moves the copy of a volume that a slot needs off a node, or "" if none can.
func MoveAdvice(s *store.Snapshot, slot Slot, volume, nodeID string) string {
	return open(s).moveAdvice(slot, volume, nodeID)
}

func (rs *recordSet) moveAdvice(slot Slot, volume, nodeID string) string {
	usesCopy := func(slot Slot) bool {
		current := view(slot, rs.uses(slot)).GetCurrent()
		return current.GetNodeId() == nodeID && Has(current, volume)
	}
	r := rs.get(volume)
	other := first(r.GetUsers(), func(u *consumer) bool { return usesCopy(u) })
	switch {
	case other != nil && r.GetHomeNodeId() == nodeID:
		return "skep volume move " + volume
	case usesCopy(slot):
		return "skep volume move " + SlotName(slot)
	case other != nil:
		return "skep volume move " + SlotName(other)
	default:
		return ""
	}
}

// DeleteCopyAdvice returns how to get rid of an unused copy that is in the way. It begins with a verb.
func DeleteCopyAdvice(volume, node string) string {
	return fmt.Sprintf("delete that copy with `skep volume rm --node %s %s` if it holds nothing of value", node, volume)
}
