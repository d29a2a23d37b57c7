package volumes

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has the migrations of core/migrate that concern volumes. Skep before 0.19.0 stored a record for each slot,
// and Skep before 0.27.0 stored no homes. No other code reads those shapes.

func slotRecords() store.Collection[*skepv1.SlotVolumes] {
	return store.Collection[*skepv1.SlotVolumes]{
		Kind:        model.SlotVolumesKind,
		Description: "which node holds the local volumes of a service's slot",
	}
}

// convertAll returns what the records of some slots say, by volume.
func convertAll(s *store.Snapshot, slots []*skepv1.SlotVolumes) map[string]*record {
	byAge := func(a, b *skepv1.SlotVolumes) int { return a.GetAfter().AsTime().Compare(b.GetAfter().AsTime()) }
	converted := map[string]*record{}
	for _, slot := range slices.SortedStableFunc(slices.Values(slots), byAge) {
		for name, part := range convert(s, slot) {
			converted[name] = merge(cmp.Or(converted[name], &record{Name: name}), part)
		}
	}
	return converted
}

// merge adds the record of one more consumer to r. The ID of a copy is that which a consumer with a service has
// recorded last.
func merge(r, part *record) *record {
	u := part.GetUsers()[0]
	for _, c := range part.GetCopies() {
		switch known := copyOn(r, c.GetNodeId()); {
		case known == nil:
			r.Copies = append(r.Copies, c)
		case c.GetNodeId() == u.GetNodeId() && (c.GetId() != "" || !written(r, known)):
			known.Id, known.Lost = c.GetId(), c.GetLost()
		}
	}
	r.Users = append(r.Users, u)
	return r
}

// convert returns a record for each volume of a slot, with the slot as its only consumer.
func convert(s *store.Snapshot, slot *skepv1.SlotVolumes) map[string]*record {
	parts := map[string]*record{}
	part := func(m mount) (*record, *consumer) {
		if parts[m.name] == nil {
			parts[m.name] = &record{Name: m.name, Users: []*consumer{{
				Service: slot.GetService(), Slot: slot.GetSlot(), ServiceId: slot.GetServiceId(), Source: m.source, After: slot.GetAfter(),
				Stay: slot.GetStay(), Protected: slot.GetStay() || slot.GetProtected(), Guarded: slot.GetGuarded(), Hold: holdIn(slot.GetHeld()),
			}}}
		}
		return parts[m.name], parts[m.name].GetUsers()[0]
	}
	current := slot.GetCurrent()
	if service := Service(s, slot); current == nil && service != nil {
		for _, m := range mountsOf(standIn(service, slot.GetSlot())) {
			if !m.readOnly {
				part(m)
			}
		}
	}
	for _, c := range append([]*skepv1.VolumeCopy{current}, slot.GetOthers()...) {
		list := c.GetVolumes()
		if c != nil && c == current && len(list) == 0 {
			list = []*skepv1.LocalVolume{{}}
		}
		for _, v := range list {
			m := mount{name: cmp.Or(v.GetName(), pinName(slot)), source: v.GetSource()}
			if strings.Contains(m.source, ".Node.") || slot.GetSlot() == 0 && m.perSlot() {
				t := &api.Task{ServiceAnnotations: &api.Annotations{Name: slot.GetService()}, Slot: slot.GetSlot()}
				m.name = cmp.Or(recordName(t, m.source), m.name)
			}
			r, u := part(m)
			if copyOn(r, c.GetNodeId()) == nil {
				r.Copies = append(r.Copies, &nodeCopy{
					NodeId: c.GetNodeId(), Hostname: c.GetHostname(), Name: v.GetName(), Id: v.GetId(), Lost: c.GetLost(),
				})
			}
			switch {
			case c.GetLeftAt() != nil:
				u.Left = append(u.Left, &skepv1.FormerUse{NodeId: c.GetNodeId(), At: c.GetLeftAt(), Lost: c.GetLost()})
			case c == current, u.GetNodeId() == "" && current != nil: // the latter is kept for a rollback
				u.NodeId, u.Unmounted = c.GetNodeId(), c != current
			}
		}
	}
	if len(parts) == 0 {
		part(mount{name: pinName(slot)})
	}
	return parts
}

// holdIn reads the text of a hold.
func holdIn(text string) *skepv1.VolumeHold {
	if text == "" {
		return nil
	}
	hold := &skepv1.VolumeHold{Text: text}
	if name, ok := strings.CutPrefix(text, volumespec.BackupHold); ok {
		hold.Backup, _ = SlotNamed(name) // it was written from a slot
	}
	return hold
}

// ConvertSlots replaces the records of slots by those of volumes, until the transaction has about limit changes. It
// reports whether it has finished.
func ConvertSlots(tx *store.Tx, random io.Reader, limit int) (done bool, _ error) {
	rs := open(tx.Snapshot())
	slots := slotRecords().List(rs.s, "")
	converted := convertAll(rs.s, slots)
	for _, name := range slices.Sorted(maps.Keys(converted)) {
		if records().Resource(rs.s, keyOf(name)) != nil {
			continue
		}
		if len(tx.Events()) >= limit {
			return false, nil
		}
		if err := rs.put(tx, random, converted[name]); err != nil {
			return false, err
		}
	}
	// A volume's record merges several slots, so these go last.
	for _, slot := range slots {
		if len(tx.Events()) >= limit {
			return false, nil
		}
		if err := tx.Remove(model.Resources, slotRecords().Resource(rs.s, slotKey(slot)).GetId()); err != nil {
			return false, err
		}
	}
	return true, nil
}

// StoreHomes gives each record a home, until the transaction has about limit changes. It reports whether it has finished.
func StoreHomes(tx *store.Tx, random io.Reader, limit int) (done bool, _ error) {
	rs := open(tx.Snapshot())
	for _, r := range rs.all() {
		if r.HomeNodeId == nil {
			rs.deriveHome(r)
		}
	}
	more, err := Update{rs}.Save(tx, random, limit)
	return !more, err
}

// deriveHome completes a record that has no stored home. The home is the copy to which the versions that wrote it
// sent a new task. They did not send the extra replicas of a reader there, so those keep the copies that they have.
func (rs *recordSet) deriveHome(r *record) {
	writers := slices.DeleteFunc(slices.Clone(r.GetUsers()), func(u *consumer) bool {
		return !writes(u) || !mayBeHome(r, copyOn(r, u.GetNodeId()))
	})
	var newestFormer *consumer
	for _, u := range writers {
		isNewer := newestFormer == nil || u.GetAfter().AsTime().After(newestFormer.GetAfter().AsTime())
		if isNewer && rs.isFormer(u) && rs.isMainWriter(u) {
			newestFormer = u
		}
	}
	owner := cmp.Or(
		first(writers, func(u *consumer) bool { return u.GetProtected() && rs.isActiveWriter(u) }),
		first(writers, rs.isActiveWriter),
		newestFormer,
		first(writers, rs.isJob),
		first(writers, writes))
	setHome(r, copyOn(r, owner.GetNodeId()))
	for _, u := range r.GetUsers() {
		isElsewhere := owner != nil && u.GetNodeId() != "" && u.GetNodeId() != owner.GetNodeId()
		if isElsewhere && u.GetReadOnly() && rs.isLaterReplica(Service(rs.s, u).GetSpec(), u) {
			u.Assigned = true
		}
	}
}
