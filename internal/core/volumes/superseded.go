package volumes

import (
	"fmt"
	"slices"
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
