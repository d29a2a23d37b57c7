package volumes

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps tasks away from the data that a failover has left behind. That is known by its ID, which stays the
// same when its host joins as another node.

// supersede marks the copy with an ID.
func supersede(r *record, id string) {
	ids := append(slices.Clone(r.GetSupersededIds()), id)
	r.SupersededIds = ids[max(0, len(ids)-maxUnused):]
}

func isSuperseded(r *record, id string) bool { return slices.Contains(r.GetSupersededIds(), id) }

// reinstate lets tasks start on a copy that a user has chosen.
func reinstate(r *record, c *nodeCopy) {
	r.SupersededIds = slices.DeleteFunc(r.SupersededIds, func(id string) bool { return id == c.GetId() })
}

// supersededNodes returns the IDs of the nodes that have a superseded copy.
func supersededNodes(r *record) (nodes []string) {
	for _, c := range r.GetCopies() {
		if isSuperseded(r, c.GetId()) && !c.GetLost() {
			nodes = append(nodes, c.GetNodeId())
		}
	}
	return nodes
}

// refuseSuperseded returns why the task must not start on the volume with an ID, or "".
func (c *claim) refuseSuperseded(m mount, id string) string {
	if !isSuperseded(c.get(m.name), id) {
		return ""
	}
	here := c.copyFor(c.task, m, c.node)
	return fmt.Sprintf("volume %s on node %s has the data from before a failover, so the task does not start: "+
		"to use that data, run `skep volume assign %s %[2]s`", here.GetName(), here.GetHostname(), SlotName(slotOfTask(c.task)))
}

// failBack returns the volumes of a slot to the node's superseded copies. All their consumers go along, with their own
// volumes, as they did in the failover. It returns the names of the volumes. assigned is the slot that a user has named.
func (a *assignment) failBack(slot, assigned Slot) (names []string) {
	for _, u := range inUse(a.uses(slot)) {
		r, from, old := u.record, u.current(), copyOn(u.record, a.node.GetId())
		canReturn := old != nil && !old.GetLost() && isSuperseded(r, old.GetId())
		if !canReturn || from == nil || from == old {
			continue
		}
		reinstate(r, old)
		leave(u.consumer, from, a.now, false) // it has the writes since the failover
		moved := rebind(r, from, old, func(*consumer) bool { return true })
		names = append(names, r.GetName())
		if from == homeOf(r) {
			setHome(r, old)
		}
		for _, o := range moved {
			if !sameSlot(o, assigned) {
				a.switched = append(a.switched, o)
			}
			names = append(names, a.failBack(o, assigned)...)
		}
	}
	return names
}

// FailBackVolumes returns the sorted names of the volumes that an assignment of a slot to a node would return to their
// data from before a failover.
func FailBackVolumes(s *store.Snapshot, slot Slot, nodeID string) []string {
	a := &assignment{recordSet: open(s), node: s.Node(nodeID)}
	return slices.Sorted(slices.Values(a.failBack(slot, slot)))
}
