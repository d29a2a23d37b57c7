package backups

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file assigns each place of an inventory to the backups of one slot.

// addOwnSlots adds the backups that the labels of a service configure. uses are its places.
func (inv *Inventory) addOwnSlots(service *api.Service, uses []*use) {
	c := selectionOf(service.GetSpec(), inv.all)
	if !c.hasOwn {
		return
	}
	var own []*Slot
	for _, slot := range Slots(inv.s, service) {
		if !Labeled(service) && !c.dumps() { // its labels only adjust what --all would store
			slot.Volumes = slices.DeleteFunc(slot.Volumes, func(v *skepv1.LocalVolume) bool {
				at := location{slot.NodeID(), v.GetName()}
				return inv.stored[at] != nil || slices.ContainsFunc(inv.usesAt[at], func(u *use) bool { return u.isOversized })
			})
		}
		if len(slot.Volumes) > 0 {
			own = append(own, &slot)
		}
		for _, v := range slot.Volumes {
			if at := (location{slot.NodeID(), v.GetName()}); !c.dumps() && inv.stored[at] == nil {
				inv.stored[at] = &slot
			}
		}
	}
	if c.dumps() && len(own) == 0 && !volumespec.HasLocalVolume(c.spec.GetTask()) {
		if record, _ := inv.siteOf(service); record != nil {
			own = append(own, new(newSlot(inv.s, service, record)))
		}
	}
	for _, u := range uses {
		isLeftToWriter := c.all != nil && inv.writerOf(u) != nil
		if !u.isStorable() || !c.ownStores(u.Place, u.mount) || isLeftToWriter {
			continue
		}
		i := slices.IndexFunc(own, func(slot *Slot) bool { return slot.NodeID() == u.GetNodeId() && !slot.Surplus })
		if i < 0 && inv.stored[u.location()] == nil {
			i, own = len(own), append(own, new(newSlot(inv.s, service, u.record)))
		}
		if i >= 0 {
			inv.store(own[i], u)
		}
	}
	inv.slots = append(inv.slots, own...)
}

// store adds a place to the backups of a slot, unless those of another have it.
func (inv *Inventory) store(slot *Slot, u *use) {
	if inv.stored[u.location()] != nil {
		return
	}
	inv.stored[u.location()] = slot
	if u.volume != nil {
		slot.Volumes = append(slot.Volumes, u.volume)
	}
	isLimited := !slices.ContainsFunc(inv.usesAt[u.location()], func(other *use) bool {
		return slices.Contains(other.include, other.GetPath())
	})
	slot.Places = append(slot.Places, &skepv1.PlaceOrder{Name: u.GetName(), Limited: isLimited})
}

// addGroups adds the backups of --all. The slots of a stack that write to common places form a group, which is stored in
// one snapshot: each of them then has all its data from one moment, and nothing is stored twice.
func (inv *Inventory) addGroups() {
	if inv.all == nil {
		return
	}
	byOwner := map[repositoryOwner][][]*use{}
	for _, u := range inv.uses {
		if !u.isStorable() || inv.stored[u.location()] != nil {
			continue
		}
		merged := []*use{u}
		others := slices.DeleteFunc(byOwner[u.ownerKey()], func(group []*use) bool {
			isLinked := slices.ContainsFunc(group, u.isLinked)
			if isLinked {
				merged = slices.Concat(group, merged)
			}
			return isLinked
		})
		byOwner[u.ownerKey()] = append(others, merged)
	}
	groups := slices.Concat(slices.Collect(maps.Values(byOwner))...)
	slices.SortFunc(groups, func(a, b []*use) int {
		return cmp.Or(cmp.Compare(OwnSeries(a[0].record).Path(), OwnSeries(b[0].record).Path()), cmp.Compare(a[0].GetNodeId(), b[0].GetNodeId()))
	})
	slots := make([]*Slot, len(groups))
	for i, group := range groups {
		slots[i] = inv.groupSlot(group)
	}
	for _, readOnly := range []bool{false, true} { // a place is stored with the other data of its writers
		for i, group := range groups {
			for _, u := range group {
				if u.mount.GetReadonly() != readOnly {
					continue
				}
				slot := slots[i]
				if writer := inv.writerOf(u); writer != nil {
					slot = inv.stored[writer.location()]
				}
				inv.store(slot, u)
			}
		}
	}
	slots = slices.DeleteFunc(slots, func(slot *Slot) bool { return len(slot.Places) == 0 })
	slices.SortFunc(slots, func(a, b *Slot) int { return cmp.Compare(a.Series().Path(), b.Series().Path()) })
	inv.slots = append(inv.slots, slots...)
}

// repositoryOwner identifies the uses that may share a repository. Users can be limited to a stack, or to a service
// without one.
type repositoryOwner struct{ nodeID, stack, service string }

func (u *use) ownerKey() repositoryOwner { return ownerKey(u.GetNodeId(), u.spec) }

func ownerKey(nodeID string, spec *api.ServiceSpec) repositoryOwner {
	if stack := stackname.FromLabel(spec.GetAnnotations()); stack != "" {
		return repositoryOwner{nodeID: nodeID, stack: stack}
	}
	return repositoryOwner{nodeID: nodeID, service: spec.GetAnnotations().GetName()}
}

// isLinked reports whether two uses on one node must be stored at the same moment.
func (u *use) isLinked(other *use) bool {
	bothWrite := !u.mount.GetReadonly() && !other.mount.GetReadonly()
	return OwnSeries(u.record) == OwnSeries(other.record) || bothWrite && overlap(u.GetName(), other.GetName())
}

func overlap(a, b string) bool {
	return a == b || IsDirectory(a) && IsDirectory(b) && hostpath.Overlap(a, b)
}

// groupSlot returns the empty backups of a group. They are named after the member that has had the last one.
func (inv *Inventory) groupSlot(group []*use) *Slot {
	series := func(u *use) Series { return Series{u.record.GetService(), u.record.GetSlot(), true} }
	lastGood := func(u *use) int64 { return series(u).Status(inv.s).GetGood().GetStartedAt().GetSeconds() }
	isJob := func(u *use) int { return map[bool]int{true: 1}[model.IsJob(u.spec)] }
	first := slices.MinFunc(group, func(a, b *use) int {
		return cmp.Or(cmp.Compare(lastGood(b), lastGood(a)), cmp.Compare(isJob(a), isJob(b)), cmp.Compare(series(a).Path(), series(b).Path()))
	})
	slot := &Slot{
		Service: first.owner, Record: first.record, series: series(first), Status: series(first).Status(inv.s), Target: inv.all,
		Labels: map[string]string{volumespec.BackupLabel: defaultSchedule}, PauseLimit: DefaultPauseLimit,
		isShadowed: first.hasOwn,
	}
	slot.Config, _ = ParseConfig(slot.Labels) // it is valid
	for _, u := range group {
		if !slices.ContainsFunc(slot.Members, func(m *skepv1.Slot) bool { return OwnSeries(m) == OwnSeries(u.record) }) {
			slot.Members, slot.Doubt = append(slot.Members, volumes.SlotOf(u.record)), cmp.Or(slot.Doubt, volumes.Doubt(inv.s, u.record))
		}
	}
	return slot
}
