package restores

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the repositories that may have the backups that a user means.

// Subject is what a user has named.
type Subject struct {
	// Slot is the slot whose data it is. The swarm may not know it.
	Slot *skepv1.Slot
	// Place is the volume or the directory; "" if the user has named a service or a slot.
	Place string
	// Volumes are those that the slot has started on, and Directories those that its service mounts.
	Volumes, Directories []string
	// Series may have its backups. The first is the one that gets them now, if any does.
	Series []backups.Series
	// Holders has the IDs of the nodes that make the backups of these series, as far as they are known.
	Holders map[backups.Series]string
}

// Find resolves the name of a volume, the path of a directory, SERVICE or SERVICE.SLOT within the scope of a snapshot.
func Find(s *store.Snapshot, name string) (sub Subject, err error) {
	inv := backups.Take(s)
	sub.Slot, sub.Place, err = resolve(s, inv, name)
	if err != nil {
		return sub, err
	}
	for _, v := range transfers.Record(s, sub.Slot).GetCurrent().GetVolumes() {
		sub.Volumes = append(sub.Volumes, v.GetName())
	}
	for _, p := range inv.Places() {
		if p.GetKind() == skepv1.Place_DIRECTORY && strings.EqualFold(p.GetService(), sub.Slot.GetService()) {
			sub.Directories = append(sub.Directories, p.GetName())
		}
	}
	sub.Holders = map[backups.Series]string{}
	add := func(series backups.Series, nodeID string) {
		if !slices.ContainsFunc(sub.Series, func(o backups.Series) bool { return o.Path() == series.Path() }) {
			sub.Series, sub.Holders[series] = append(sub.Series, series), nodeID
		}
	}
	holder := func(slot volumes.Slot) string { return transfers.Record(s, slot).GetCurrent().GetNodeId() }
	if slot, err := inv.Find(name); err == nil && (holder(sub.Slot) == "" || holder(sub.Slot) == slot.NodeID()) {
		add(slot.Series(), slot.NodeID())
	}
	own, all := backups.OwnSeries(sub.Slot), backups.OwnSeries(sub.Slot)
	all.All = true
	if own.Status(s) != nil {
		add(own, holder(own))
	}
	for _, status := range Holding(s, sub.Slot, sub.Wanted()) {
		if status.GetAll() || backups.IsDirectory(sub.Place) { // a volume's former service is named, not chosen
			add(backups.SeriesOf(status), holder(status.GetSlot()))
		}
	}
	add(own, holder(own))
	add(all, holder(all))
	for _, slot := range sub.sharers(s, inv) { // it may have shared their series until labels have split them
		add(slot.Series(), slot.NodeID())
	}
	return sub, nil
}

// sharers returns the backups of the other services of its stack that share data with it.
func (sub Subject) sharers(s *store.Snapshot, inv *backups.Inventory) (list []backups.Slot) {
	stackOf := func(service string) string {
		return stackname.FromLabel(volumes.Service(s, &skepv1.Slot{Service: service}).GetSpec().GetAnnotations())
	}
	own, nodeID := sub.Slot.GetService(), transfers.Record(s, sub.Slot).GetCurrent().GetNodeId()
	for _, p := range inv.Places() {
		isShared := slices.Contains(sub.Volumes, p.GetName()) || slices.Contains(sub.Directories, p.GetName())
		if !isShared || strings.EqualFold(p.GetService(), own) || stackOf(own) == "" || stackOf(p.GetService()) != stackOf(own) {
			continue
		}
		for _, slot := range inv.SlotsOf(p.GetService()) {
			if slot.NodeID() == nodeID && slot.Config.Mode != backups.Dump && slot.Status.GetGood() != nil {
				list = append(list, slot)
			}
		}
	}
	return list
}

// Wanted returns the places of which a backup must have one to be of the subject. It is empty if none is known.
func (sub Subject) Wanted() []string {
	switch {
	case sub.Place != "":
		return []string{sub.Place}
	case len(sub.Volumes) > 0:
		return sub.Volumes
	default:
		return sub.Directories
	}
}

func resolve(s *store.Snapshot, inv *backups.Inventory, name string) (_ *skepv1.Slot, place string, _ error) {
	if backups.IsDirectory(name) {
		slot, err := slotOfDirectory(s, inv, name)
		return slot, name, err
	}
	record, err := volumes.Resolve(s, name)
	if err == nil {
		if volumes.Has(record.GetCurrent(), name) && !strings.EqualFold(name, record.GetService()) {
			place = name
		}
		return volumes.SlotOf(record), place, nil
	} else if model.KindOf(err) != model.NotFound {
		return nil, "", err
	}
	slot, err := volumes.SlotNamed(name)
	if err != nil || volumes.Service(s, slot) == nil && backups.Status(s, slot) == nil { // it may be a volume that was deleted
		if list := lastWith(s, name); len(list) == 1 && list[0].GetAll() {
			return list[0].GetSlot(), name, nil
		}
	}
	return slot, "", err
}

// lastWith returns the statuses whose last good backup has a place, on whichever node.
func lastWith(s *store.Snapshot, place string) []*skepv1.BackupStatus {
	return slices.DeleteFunc(backups.List(s), func(status *skepv1.BackupStatus) bool { return !backups.Contains(status.GetGood(), place) })
}

// slotOfDirectory returns a slot that mounts a directory, or else one whose backups have it.
func slotOfDirectory(s *store.Snapshot, inv *backups.Inventory, dir string) (*skepv1.Slot, error) {
	users := slices.DeleteFunc(inv.Places(), func(p *skepv1.Place) bool { return p.GetName() != dir })
	if placed := slices.DeleteFunc(slices.Clone(users), func(p *skepv1.Place) bool { return p.GetNodeId() == "" }); len(placed) > 0 {
		users = placed
	}
	if slices.ContainsFunc(users, func(p *skepv1.Place) bool { return p.GetNodeId() != users[0].GetNodeId() }) {
		return nil, model.Errorf(model.Invalid, "several nodes have %s: name a service that mounts it instead", dir)
	}
	if len(users) > 0 {
		p := users[max(0, slices.IndexFunc(users, func(p *skepv1.Place) bool { return p.GetService() == p.GetSlot().GetService() }))]
		for _, record := range volumes.Replicas(s, p.GetService()) {
			if record.GetCurrent().GetNodeId() == p.GetNodeId() {
				return volumes.SlotOf(record), nil
			}
		}
		return &skepv1.Slot{Service: p.GetService(), Slot: 1}, nil
	}
	list := lastWith(s, dir)
	if len(list) == 0 {
		return nil, model.Errorf(model.NotFound, "no service that you can see mounts %.200s, and no backup is known to have it: "+
			"name the service that was backed up instead. `skep volume ls` lists the directories", dir)
	}
	return slices.MaxFunc(list, func(a, b *skepv1.BackupStatus) int {
		return a.GetGood().GetStartedAt().AsTime().Compare(b.GetGood().GetStartedAt().AsTime())
	}).GetSlot(), nil
}

// Holding returns the statuses whose last good backup has one of some places of a slot, and not those of the same names
// that another node or another replica has.
func Holding(s *store.Snapshot, slot *skepv1.Slot, places []string) []*skepv1.BackupStatus {
	list := slices.DeleteFunc(backups.List(s), func(status *skepv1.BackupStatus) bool {
		return !slices.ContainsFunc(places, func(place string) bool { return backups.Contains(status.GetGood(), place) })
	})
	if len(list) == 0 {
		return nil
	}
	nodes := map[string]string{}
	for _, u := range singleUnits(s) {
		nodes[strings.ToLower(volumes.SlotName(u.Slots[0]))] = u.NodeID
	}
	nodeOf := func(slot *skepv1.Slot) string { return nodes[strings.ToLower(volumes.SlotName(slot))] }
	return slices.DeleteFunc(list, func(status *skepv1.BackupStatus) bool {
		other := status.GetSlot()
		if nodeOf(other) != "" && nodeOf(slot) != "" {
			return nodeOf(other) != nodeOf(slot)
		}
		return strings.EqualFold(other.GetService(), slot.GetService()) && other.GetSlot() != slot.GetSlot()
	})
}
