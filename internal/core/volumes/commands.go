package volumes

import (
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Assign makes a slot use the volumes that a node has now, and stops its tasks on other nodes. If the slot has never
// been on that node, it must not be running, and its former copy counts as left behind: the node may have no data at all.
func Assign(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes, node *api.Node) error {
	current, known, runs := record.GetCurrent(), other(record, node.GetId()), runningOn(tx.Snapshot(), record)
	switch {
	case current.GetNodeId() == node.GetId() && runs != nil: // the running task has the volumes open, so they are the recorded ones
	case current.GetNodeId() == node.GetId():
		use(record, withoutIDs(node, current))
	case known.GetLeftAt() != nil && !known.GetLost(): // a choice between two copies
		takeOther(record, node.GetId())
		if current != nil {
			addOther(record, current)
		}
		use(record, known)
	case runs != nil:
		return model.Errorf(model.Precondition,
			"%s runs on node %s, and no copy of its data is known on node %s: stop it with `skep scale %s=0`, copy its volumes there, "+
				"and assign it again",
			SlotName(record), model.NodeName(runs), model.NodeName(node), record.GetService())
	default:
		takeOther(record, node.GetId())
		leave(record, tx.Now())
		use(record, withoutIDs(node, current))
	}
	record.Held = ""
	return redirect(tx, random, record, func(t *api.Task) bool { return t.GetNodeId() != node.GetId() })
}

// withoutIDs returns a copy on node with the volumes of like, which may be nil. The next claim fills in the IDs.
func withoutIDs(node *api.Node, like *skepv1.VolumeCopy) *skepv1.VolumeCopy {
	c := newCopy(node)
	for _, v := range like.GetVolumes() {
		c.Volumes = append(c.Volumes, &skepv1.LocalVolume{Source: v.GetSource(), Name: v.GetName()})
	}
	return c
}

// runningOn returns the node that runs a slot's task, or nil if no reachable node does.
func runningOn(s *store.Snapshot, record *skepv1.SlotVolumes) *api.Node {
	for _, t := range Tasks(s, record) {
		if node := s.Node(t.GetNodeId()); wanted(t) && t.GetStatus().GetState() == api.TaskState_RUNNING && !down(node) {
			return node
		}
	}
	return nil
}

// Release lets a slot start on any node, without its data. It refuses while a task runs on that data.
func Release(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	s := tx.Snapshot()
	if Service(s, record) == nil {
		return Remove(tx, record)
	}
	if node := runningOn(s, record); node != nil {
		return model.Errorf(model.Precondition,
			"%s runs on node %s with its data, so there is nothing to release: to discard the data, stop it first with `skep scale %s=0`",
			SlotName(record), model.NodeName(node), record.GetService())
	}
	record.Current, record.Others, record.Held = nil, nil, ""
	// A task on a down node must not continue when the node returns, because the record no longer protects its data.
	return redirect(tx, random, record, func(t *api.Task) bool { return down(s.Node(t.GetNodeId())) })
}

// Dismiss removes the copies that a slot has left behind from its record.
func Dismiss(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	record.Others = slices.DeleteFunc(record.Others, func(c *skepv1.VolumeCopy) bool { return c.GetLeftAt() != nil })
	return Put(tx, random, record)
}

// ReleaseNode releases the slots whose data is on a node that is being removed. Their records still list the copy.
// Guarded slots keep waiting, for a restore or for a user to release them.
func ReleaseNode(tx *store.Tx, random io.Reader, nodeID string) error {
	for _, record := range List(tx.Snapshot(), "") {
		if record.GetCurrent().GetNodeId() != nodeID || record.GetGuarded() {
			continue
		}
		leave(record, tx.Now())
		if err := redirect(tx, random, record, func(*api.Task) bool { return false }); err != nil {
			return err
		}
	}
	return nil
}

// redirect stores a record that a user has changed, so that none of the slot's earlier tasks moves it back. It stops
// the assigned tasks that stop selects.
func redirect(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes, stop func(*api.Task) bool) error {
	if service := Service(tx.Snapshot(), record); service != nil {
		belongTo(record, service)
	}
	for _, t := range Tasks(tx.Snapshot(), record) {
		if model.Started(t) && (record.GetAfter() == nil || createdAt(t).After(record.GetAfter().AsTime())) {
			record.After = timestamppb.New(createdAt(t))
		}
		if !wanted(t) || t.GetNodeId() == "" || !stop(t) {
			continue
		}
		t = model.Clone(t)
		t.DesiredState = api.TaskState_SHUTDOWN
		model.SetTaskLabel(t, model.EvictedLabel, "true")
		if err := tx.Update(t); err != nil {
			return err
		}
	}
	return Put(tx, random, record)
}

// Tasks returns the tasks in a record's slot.
func Tasks(s *store.Snapshot, record Slot) []*api.Task {
	service := Service(s, record)
	if service == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Collect(s.TasksByService(service.GetId())), func(t *api.Task) bool {
		return t.GetSlot() != record.GetSlot()
	})
}
