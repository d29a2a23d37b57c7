package volumes

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// Hold stops the tasks of a slot, and keeps new ones from being placed or started. why is shown to users. A slot without
// a record gets one, which pins it like the label skep.stay until it has a service.
func Hold(tx *store.Tx, random io.Reader, slot Slot, why string) error {
	record := Find(tx.Snapshot(), slot.GetService(), slot.GetSlot())
	if record == nil {
		record = &skepv1.SlotVolumes{Service: slot.GetService(), Slot: slot.GetSlot(), Stay: true}
	}
	record.Held = why
	return redirect(tx, random, record, func(*api.Task) bool { return true })
}

// Unhold lets a slot start on the copy that it had. One that has none waits for a user's decision.
func Unhold(tx *store.Tx, random io.Reader, slot Slot) error {
	record := Find(tx.Snapshot(), slot.GetService(), slot.GetSlot())
	if record == nil {
		return nil
	}
	if record.Held = ""; record.GetCurrent() == nil {
		record.Held = "its data was not restored: run `skep volume restore " + SlotName(slot) + "` again, or start without the data with " +
			"`skep volume release " + SlotName(slot) + "`"
	}
	return Put(tx, random, record)
}

// Switch makes a held slot use the new copies of a transfer, and ends the hold.
func Switch(tx *store.Tx, random io.Reader, slot Slot, t *skepv1.VolumeTransfer) error {
	s := tx.Snapshot()
	record := Find(s, slot.GetService(), slot.GetSlot())
	if record == nil {
		return nil
	}
	c := &skepv1.VolumeCopy{NodeId: t.GetToNodeId(), Hostname: t.GetTo()}
	for _, v := range record.GetCurrent().GetVolumes() {
		c.Volumes = append(c.Volumes, &skepv1.LocalVolume{Source: v.GetSource(), Name: v.GetName(), Id: v.GetId()})
	}
	for _, v := range t.GetVolumes() {
		if known := named(c.GetVolumes(), v.GetName()); known != nil {
			known.Id = v.GetNewId()
		} else if len(record.GetCurrent().GetVolumes()) == 0 {
			c.Volumes = append(c.Volumes, &skepv1.LocalVolume{Source: v.GetName(), Name: v.GetName(), Id: v.GetNewId()})
		}
	}
	if t.GetFromLost() && s.Node(t.GetFromNodeId()) != nil { // it may return with newer data
		leave(record, tx.Now())
	}
	record.Others = slices.DeleteFunc(record.Others, func(o *skepv1.VolumeCopy) bool { return o.GetNodeId() == c.GetNodeId() })
	record.Current, record.Held = c, ""
	return redirect(tx, random, record, func(task *api.Task) bool { return task.GetNodeId() != c.GetNodeId() })
}

// Has reports whether a copy, which may be nil, includes a volume.
func Has(c *skepv1.VolumeCopy, name string) bool { return named(c.GetVolumes(), name) != nil }

// Contains reports whether a copy has all volumes of another, on the same node.
func Contains(c, part *skepv1.VolumeCopy) bool {
	return c.GetNodeId() == part.GetNodeId() &&
		!slices.ContainsFunc(part.GetVolumes(), func(v *skepv1.LocalVolume) bool { return !Has(c, v.GetName()) })
}

// Wanted returns the tasks of a slot that have not ended and are not being stopped.
func Wanted(s *store.Snapshot, slot Slot) []*api.Task {
	return slices.DeleteFunc(Tasks(s, slot), func(t *api.Task) bool { return !wanted(t) })
}
