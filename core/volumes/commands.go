package volumes

import (
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/store"
)

// Assign makes a slot use the volumes that a node has now, whatever they hold, and stops its tasks on other nodes.
func Assign(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes, node *api.Node) error {
	c := newCopy(node)
	known := record.GetCurrent()
	if known == nil && len(record.GetOthers()) > 0 {
		known = record.GetOthers()[len(record.GetOthers())-1]
	}
	running := slices.ContainsFunc(tasksOf(tx.Snapshot(), record), func(t *api.Task) bool {
		return t.GetNodeId() == node.GetId() && wanted(t) && t.GetStatus().GetState() == api.TaskState_RUNNING
	})
	if running && known.GetNodeId() == node.GetId() {
		c = known // no claim follows that would bring the ids back
	} else {
		for _, v := range known.GetVolumes() {
			c.Volumes = append(c.Volumes, &skepv1.LocalVolume{Source: v.GetSource(), Name: v.GetName()})
		}
	}
	use(record, c)
	record.Others = nil
	return redirect(tx, random, record, func(t *api.Task) bool { return t.GetNodeId() != node.GetId() })
}

// Release lets a slot start on any node, without its data. It refuses while a task runs on that data.
func Release(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	s := tx.Snapshot()
	if Service(s, record) == nil {
		return Remove(tx, record)
	}
	for _, t := range tasksOf(s, record) {
		if node := s.Node(t.GetNodeId()); wanted(t) && t.GetStatus().GetState() == api.TaskState_RUNNING && !down(node) {
			return model.Errorf(model.Precondition, "%s runs on node %s with its data, so there is nothing to release: to move it, use `skep volume assign %[1]s NODE`",
				SlotName(record), model.NodeName(node))
		}
	}
	record.Current, record.Others = nil, nil
	// The task on a silent node must not go on when that returns: the record no longer protects its data.
	return redirect(tx, random, record, func(t *api.Task) bool { return down(s.Node(t.GetNodeId())) })
}

// Dismiss forgets the copies that a slot has left behind.
func Dismiss(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	record.Others = slices.DeleteFunc(record.Others, func(c *skepv1.VolumeCopy) bool { return c.GetLeftAt() != nil })
	return Put(tx, random, record)
}

// ReleaseNode releases the slots whose data is on a node that is being removed. Their records keep naming the copy.
func ReleaseNode(tx *store.Tx, random io.Reader, nodeID string) error {
	for _, record := range List(tx.Snapshot(), "") {
		if record.GetCurrent().GetNodeId() != nodeID {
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
	for _, t := range tasksOf(tx.Snapshot(), record) {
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

// tasksOf returns the tasks in a record's slot.
func tasksOf(s *store.Snapshot, record *skepv1.SlotVolumes) []*api.Task {
	service := Service(s, record)
	if service == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Collect(s.TasksByService(service.GetId())), func(t *api.Task) bool { return t.GetSlot() != record.GetSlot() })
}
