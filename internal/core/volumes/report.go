package volumes

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Report returns the records updated by a node's report of its local volumes. Missing IDs are filled in, and copies
// follow a host that has rejoined under a new node ID. If repeat is true, repeating the report later may change
// more records.
func Report(s *store.Snapshot, node *api.Node, have []*skepv1.LocalVolume) (changed []*skepv1.SlotVolumes, repeat bool) {
	ids := make(map[string]string, len(have))
	for _, v := range have {
		if len(v.GetId()) <= maxIDLength {
			ids[v.GetName()] = v.GetId()
		}
	}
	for _, record := range List(s, "") {
		stored := proto.CloneOf(record)
		for _, c := range append([]*skepv1.VolumeCopy{record.GetCurrent()}, record.GetOthers()...) {
			former := s.Node(c.GetNodeId())
			switch {
			case c == nil:
			case c.GetNodeId() == node.GetId():
				c.Hostname = model.NodeName(node)
				fillIDs(c, ids)
			case !sameHost(c, former, node, ids):
			case down(former):
				c.NodeId, c.Hostname = node.GetId(), model.NodeName(node)
				fillIDs(c, ids)
			default: // the host has joined again before its former node was declared down
				repeat = true
			}
		}
		if !proto.Equal(stored, record) {
			changed = append(changed, record)
		}
	}
	return changed, repeat
}

func fillIDs(c *skepv1.VolumeCopy, ids map[string]string) {
	for _, v := range c.GetVolumes() {
		if v.GetId() == "" {
			v.Id = ids[v.GetName()]
		}
	}
}

// sameHost reports whether node is the host that holds a copy. former is the copy's node, or nil if it was removed.
// While former exists, matching IDs alone prove nothing, because a cloned disk has the same IDs and older data.
func sameHost(c *skepv1.VolumeCopy, former, node *api.Node, ids map[string]string) bool {
	sameName := c.GetHostname() == model.NodeName(node)
	if former != nil && !sameName && former.GetStatus().GetAddr() != node.GetStatus().GetAddr() {
		return false
	}
	if slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return v.GetId() != "" }) {
		return slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return v.GetId() != "" && v.GetId() == ids[v.GetName()] })
	}
	return sameName && !slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return ids[v.GetName()] == "" })
}

// Obsolete returns the records on a node that no longer protect any data: their service was removed, did not have the
// label skep.stay, and none of its volumes is still on the node.
func Obsolete(s *store.Snapshot, nodeID string, have []*skepv1.LocalVolume) []*skepv1.SlotVolumes {
	return slices.DeleteFunc(List(s, ""), func(record *skepv1.SlotVolumes) bool {
		c := record.GetCurrent()
		return c.GetNodeId() != nodeID || record.GetStay() || record.GetHeld() != "" || len(Abandoned(record)) > 0 || Service(s, record) != nil ||
			slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return named(have, v.GetName()) != nil })
	})
}

// Unrecorded reports whether a task runs on a node whose slot has no record yet, as during an upgrade.
func Unrecorded(s *store.Snapshot, nodeID string) bool {
	for t := range s.TasksByNode(nodeID) {
		service := s.Service(t.GetServiceId())
		if service != nil && model.Started(t) && Tracked(service.GetSpec()) && Find(s, model.NameOf(service), t.GetSlot()) == nil {
			return true
		}
	}
	return false
}
