package restores

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Unit is a set of slots that share data on one node, and so can only be restored on another node together.
type Unit struct {
	// NodeID is that of the node that has or had the data; "" if that is unknown.
	NodeID string
	Slots  []*skepv1.Slot
	// Places are the names of their volumes and the paths of their directories, sorted.
	Places []string

	binds []hostdirs.Bind
}

// Units divides the data of a swarm into units, whatever the snapshot's scope. No two on a node have a place in common.
func Units(s *store.Snapshot) (list []Unit) {
	overlaps := func(a, b hostdirs.Bind) bool { return hostpath.Overlap(a.Path, b.Path) }
	for rest := singleUnits(s); len(rest) > 0; {
		var u Unit
		u, rest = rest[0].grow(rest[1:], overlaps)
		list = append(list, u)
	}
	return list
}

// UnitOf returns the unit that begins with a slot. Unlike in Units, slots that only read the same directory stay apart.
func UnitOf(s *store.Snapshot, slot *skepv1.Slot) Unit {
	all := singleUnits(s)
	i := slices.IndexFunc(all, func(u Unit) bool { return strings.EqualFold(volumes.SlotName(u.Slots[0]), volumes.SlotName(slot)) })
	if i < 0 {
		return Unit{Slots: []*skepv1.Slot{slot}}
	}
	first := all[i]
	u, _ := first.grow(slices.Delete(all, i, i+1), hostdirs.Bind.Shares)
	return u
}

// singleUnits returns one unit for each slot with a record of volumes, and then for each other service with directories.
func singleUnits(s *store.Snapshot) (list []Unit) {
	s = s.Whole()
	for _, r := range volumes.List(s, "") {
		u := Unit{NodeID: r.GetCurrent().GetNodeId(), Slots: []*skepv1.Slot{volumes.SlotOf(r)}}
		for _, v := range r.GetCurrent().GetVolumes() {
			u.Places = append(u.Places, v.GetName())
		}
		list = append(list, u)
	}
	for _, p := range backups.Take(s).Places() {
		if p.GetKind() != skepv1.Place_DIRECTORY {
			continue
		}
		slot := &skepv1.Slot{Service: p.GetService(), Slot: 1}
		isOfService := func(u Unit) bool { return strings.EqualFold(u.Slots[0].GetService(), p.GetService()) }
		if !slices.ContainsFunc(list, isOfService) {
			list = append(list, Unit{NodeID: p.GetNodeId(), Slots: []*skepv1.Slot{slot}})
		}
		i := slices.IndexFunc(list, func(u Unit) bool { return isOfService(u) && u.NodeID == p.GetNodeId() })
		if i < 0 { // its volumes are on another node, or were released
			i = slices.IndexFunc(list, isOfService)
		}
		list[i].Places = append(list[i].Places, p.GetName())
		for _, b := range hostdirs.Binds(volumes.Service(s, slot).GetSpec().GetTask()) {
			if b.Path == p.GetName() {
				list[i].binds = append(list[i].binds, b)
			}
		}
	}
	return list
}

// grow adds the units that share data with it, directly or not, and returns the others. It reuses the list.
func (u Unit) grow(others []Unit, shares func(a, b hostdirs.Bind) bool) (_ Unit, rest []Unit) {
	isLinked := func(o Unit) bool {
		hasVolume := func(name string) bool { return !backups.IsDirectory(name) && slices.Contains(u.Places, name) }
		hasDirectory := func(a hostdirs.Bind) bool {
			return slices.ContainsFunc(u.binds, func(b hostdirs.Bind) bool { return shares(a, b) })
		}
		// A job has no record of the node on which it has used a directory.
		isTogether := o.NodeID == u.NodeID || o.NodeID == "" || u.NodeID == ""
		return o.NodeID == u.NodeID && slices.ContainsFunc(o.Places, hasVolume) || isTogether && slices.ContainsFunc(o.binds, hasDirectory)
	}
	for i := slices.IndexFunc(others, isLinked); i >= 0; i = slices.IndexFunc(others, isLinked) {
		o := others[i]
		if u.NodeID == "" {
			u.NodeID = o.NodeID
		}
		u.Slots, u.Places, u.binds = slices.Concat(u.Slots, o.Slots), slices.Concat(u.Places, o.Places), slices.Concat(u.binds, o.binds)
		others = slices.Delete(others, i, i+1)
	}
	u.Places = slices.Compact(slices.Sorted(slices.Values(u.Places)))
	return u, others
}
