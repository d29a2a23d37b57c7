package volumes

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file converts between the records of volumes and those of slots, which swarms below feature.LevelVolumes store. No
// other code reads or writes the latter.

func slotRecords() store.Collection[*skepv1.SlotVolumes] {
	return store.Collection[*skepv1.SlotVolumes]{
		Kind:        model.SlotVolumesKind,
		Description: "which node holds the local volumes of a service's slot",
	}
}

// Put stores the record of a slot, as versions before 0.19.0 do.
func Put(tx *store.Tx, random io.Reader, slot *skepv1.SlotVolumes) error {
	return slotRecords().Put(tx, random, slotKey(slot), slot)
}

// converted returns what the records of all slots say, by volume.
func (rs *recordSet) converted() map[string]*record {
	if rs.old != nil {
		return rs.old
	}
	rs.old = map[string]*record{}
	list := slotRecords().List(rs.s, "")
	slices.SortStableFunc(list, func(a, b *skepv1.SlotVolumes) int { return a.GetAfter().AsTime().Compare(b.GetAfter().AsTime()) })
	for _, slot := range list {
		for name, part := range convert(rs.s, slot) {
			rs.old[name] = merge(cmp.Or(rs.old[name], &record{Name: name}), part)
		}
	}
	return rs.old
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

// changedSlots returns the records of the slots that the set's changes affect. One that is to be removed has only a slot.
func (rs *recordSet) changedSlots() (list []*skepv1.SlotVolumes) {
	if !rs.s.Allows(feature.LevelSafety) {
		return nil
	}
	slots, uses := map[string]*skepv1.Slot{}, map[string][]use{}
	for _, r := range rs.changed() {
		for _, u := range slices.Concat(rs.stored[r.GetName()].GetUsers(), r.GetUsers()) {
			slots[strings.ToLower(slotKey(u))] = SlotOf(u)
			rs.uses(u) // loads the slot's other volumes
		}
	}
	for _, r := range rs.sorted() {
		for _, u := range r.GetUsers() {
			uses[strings.ToLower(slotKey(u))] = append(uses[strings.ToLower(slotKey(u))], use{u, r})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(slots)) {
		slot, stored := project(slots[key], uses[key]), slotRecords().Get(rs.s, key)
		if !proto.Equal(slot, stored) && (stored != nil || len(uses[key]) > 0) {
			list = append(list, slot)
		}
	}
	return list
}

// project returns the record of a slot as earlier versions know it.
func project(slot *skepv1.Slot, uses []use) *skepv1.SlotVolumes {
	v := view(slot, uses)
	if v == nil {
		return &skepv1.SlotVolumes{Service: slot.GetService(), Slot: slot.GetSlot()}
	}
	for _, c := range v.GetUnmounted() {
		if c.GetNodeId() == v.GetCurrent().GetNodeId() {
			v.Current.Volumes = append(v.Current.Volumes, c.GetVolumes()...)
		} else {
			v.Others = append(v.Others, c)
		}
	}
	v.Stay, v.Protected, v.Unmounted = v.GetStay() || v.GetServiceId() == "" && v.GetProtected(), false, nil
	return v
}

func (rs *recordSet) saveSlots(tx *store.Tx, random io.Reader, limit int) (more bool, err error) {
	for _, slot := range rs.changedSlots() {
		switch {
		case len(tx.Events()) >= limit:
			return true, nil
		case proto.Equal(slot, project(SlotOf(slot), nil)):
			err = tx.Remove(model.Resources, slotRecords().Resource(rs.s, slotKey(slot)).GetId())
		default:
			err = Put(tx, random, slot)
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

// Convertible reports whether a swarm has reached feature.LevelVolumes, and still has records of slots.
func Convertible(s *store.Snapshot) bool {
	for r := range s.Whole().Below(model.SlotVolumesKind) {
		if r.GetKind() == model.SlotVolumesKind {
			return s.Allows(feature.LevelVolumes)
		}
	}
	return false
}

// Convert replaces records of slots by those of volumes, until the transaction has about limit changes. Repeat it while
// the state is Convertible.
func Convert(tx *store.Tx, random io.Reader, limit int) error {
	rs := open(tx.Snapshot())
	for _, name := range slices.Sorted(maps.Keys(rs.converted())) {
		if len(tx.Events()) >= limit {
			return nil
		}
		if records().Resource(rs.s, keyOf(name)) == nil {
			if err := rs.put(tx, random, rs.get(name)); err != nil {
				return err
			}
		}
	}
	for _, slot := range slotRecords().List(rs.s, "") {
		if len(tx.Events()) >= limit {
			return nil
		}
		if err := tx.Remove(model.Resources, slotRecords().Resource(rs.s, slotKey(slot)).GetId()); err != nil {
			return err
		}
	}
	return nil
}
