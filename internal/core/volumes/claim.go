package volumes

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Claim records the volumes that a node is about to start a task on. It returns why the task must wait, "" if it may
// start. An error of kind Precondition means that the task must never start on this node.
func Claim(tx *store.Tx, random io.Reader, t *api.Task, claimed []*skepv1.LocalVolume) (wait string, _ error) {
	s := tx.Snapshot()
	service, node := s.Service(t.GetServiceId()), s.Node(t.GetNodeId())
	switch {
	case service == nil || node == nil || !wanted(t):
		return "the task is no longer wanted", nil
	case !s.Allows(model.LevelSafety) || !Tracked(service.GetSpec()):
		return "", nil
	}
	record := Find(s, model.NameOf(service), t.GetSlot())
	if record == nil {
		record = &skepv1.SlotVolumes{Service: model.NameOf(service), Slot: t.GetSlot()}
	}
	if wait := cmp.Or(record.GetHeld(), formerWriter(s, t)); wait != "" {
		return wait, nil
	}
	recreated := record.GetServiceId() != service.GetId()
	belongTo(record, service)
	have := identified(mountedOn(t, node), claimed)
	switch current := record.GetCurrent(); {
	case current != nil && current.GetNodeId() != node.GetId() && !record.GetStay() && !binds(current, t):
		// The service mounts other volumes now. The record keeps the former ones for a rollback.
		former := CopyFor(record, t)
		c := cmp.Or(takeOther(record, node.GetId()), newCopy(node))
		addOther(record, current)
		if former != nil && former != c { // its node could not take the task
			former.LeftAt = timestamppb.New(tx.Now())
		}
		use(record, c)
		record.After = t.GetMeta().GetCreatedAt()
		wait = reclaim(tx, record, have, recreated)
	case current == nil:
		takeOther(record, node.GetId())
		record.Current, record.After = newCopy(node), t.GetMeta().GetCreatedAt()
		update(record.GetCurrent(), have)
	case current.GetNodeId() == node.GetId():
		wait = reclaim(tx, record, have, recreated)
	case record.GetStay():
		return "", model.Errorf(model.Precondition, "the data of %s is on node %s, and the service has the label %s", SlotName(record),
			current.GetHostname(), model.StayLabel)
	default: // Observe moves the record once the task runs
		if other(record, node.GetId()) == nil {
			addOther(record, newCopy(node))
		}
		update(other(record, node.GetId()), have)
	}
	return wait, Put(tx, random, record)
}

// maxIDLength bounds the ids that nodes send.
const maxIDLength = 64

// identified sets the IDs that a node sent on the mounted volumes. The node cannot change which volumes are listed.
func identified(mounted, sent []*skepv1.LocalVolume) []*skepv1.LocalVolume {
	for _, v := range mounted {
		if id := named(sent, v.GetName()).GetId(); len(id) <= maxIDLength {
			v.Id = id
		}
	}
	return mounted
}

// reclaim compares the volumes on the record's own node with the record, and returns why the task must wait.
func reclaim(tx *store.Tx, record *skepv1.SlotVolumes, have []*skepv1.LocalVolume, recreated bool) (wait string) {
	current := record.GetCurrent()
	lost := &skepv1.VolumeCopy{NodeId: current.GetNodeId(), Hostname: current.GetHostname(), Lost: true, LeftAt: timestamppb.New(tx.Now())}
	for _, v := range current.GetVolumes() {
		if now := named(have, v.GetName()); now != nil && v.GetId() != "" && now.GetId() != v.GetId() {
			lost.Volumes = append(lost.Volumes, proto.CloneOf(v))
		}
	}
	current.Lost = len(lost.GetVolumes()) > 0 && record.GetStay()
	switch {
	case current.GetLost():
		return fmt.Sprintf("volume %s on node %s was deleted or replaced, so the task does not start: restore its data, or accept it as it is, "+
			"with `skep volume assign %s %s`",
			Names(lost), current.GetHostname(), SlotName(record), current.GetHostname())
	case len(lost.GetVolumes()) > 0 && !recreated: // removing a service and its volume is the usual way to reset it
		addOther(record, lost)
	}
	update(current, have)
	return ""
}

// update records the volumes that a node has. A volume without an ID is not on its disk.
func update(c *skepv1.VolumeCopy, have []*skepv1.LocalVolume) {
	for _, v := range have {
		switch known := named(c.GetVolumes(), v.GetName()); {
		case v.GetId() == "":
			c.Volumes = slices.DeleteFunc(c.Volumes, func(o *skepv1.LocalVolume) bool { return o == known })
		case known != nil:
			known.Source, known.Id = v.GetSource(), v.GetId()
		default:
			c.Volumes = append(c.Volumes, v)
		}
	}
}
