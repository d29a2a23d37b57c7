package backups

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file keeps each place in the repository that it has, whichever labels come and go. Where that is not possible, it
// finds the repository that a place has left.

// continueSeries gives each slot the series that has had the last backup of its files, if there is one.
func (inv *Inventory) continueSeries() {
	members, taken := map[Series]bool{}, map[Series]bool{}
	for _, slot := range inv.slots {
		for _, m := range slot.Members {
			members[OwnSeries(m)] = true
		}
		if slot.Config.Mode == Dump {
			taken[slot.series] = true
		}
	}
	for _, slot := range inv.slots {
		if slot.Config.Mode == Dump {
			continue
		}
		var last time.Time
		for _, status := range inv.formerSeries(slot) {
			series, backup := SeriesOf(status), lastBackup(status)
			isOfAnother := members[OwnSeries(series)] && !slot.hasMember(series)
			target := inv.targetAfter(slot, status)
			if taken[series] || isOfAnother || target.GetName() != status.GetTarget() || backup.GetStartedAt().AsTime().Before(last) {
				continue
			}
			slot.series, slot.Status, slot.Target, last = series, status, target, backup.GetStartedAt().AsTime()
		}
		taken[slot.series] = true
		for _, order := range slot.Places { // one that has been stored must not drop out when it is mounted from the network
			order.Limited = order.GetLimited() && !Contains(slot.Status.GetGood(), order.GetName())
		}
	}
}

// lastBackup returns the last good backup of a status, also if its repository has lost that; or nil.
func lastBackup(status *skepv1.BackupStatus) *skepv1.BackupResult {
	return cmp.Or(status.GetGood(), status.GetMissing())
}

func (s Slot) hasMember(slot volumes.Slot) bool {
	return slices.ContainsFunc(s.Members, func(m *skepv1.Slot) bool { return OwnSeries(m) == OwnSeries(slot) })
}

// targetAfter returns the target that a slot would have if it continued a status, or nil.
func (inv *Inventory) targetAfter(slot *Slot, status *skepv1.BackupStatus) *skepv1.BackupTarget {
	if !slot.HasLabels {
		return inv.all
	}
	target, _ := TargetOf(inv.s, slot.Service, status)
	return target
}

// formerSeries returns the status of each series with backups of files that is named after a member of a slot, or after
// another slot of its stack that shares their places.
func (inv *Inventory) formerSeries(slot *Slot) (list []*skepv1.BackupStatus) {
	add := func(name volumes.Slot, has func(*skepv1.BackupResult) bool) {
		for _, all := range []bool{true, false} {
			status := Series{name.GetService(), name.GetSlot(), all}.Status(inv.s)
			isListed := slices.ContainsFunc(list, func(o *skepv1.BackupStatus) bool { return SeriesOf(o) == SeriesOf(status) })
			if backup := lastBackup(status); backup != nil && !backup.GetDump() && has(backup) && !isListed {
				list = append(list, status)
			}
		}
	}
	for _, m := range slot.Members {
		add(m, func(*skepv1.BackupResult) bool { return true })
	}
	for _, name := range slot.Names() {
		for _, u := range inv.usesAt[location{slot.NodeID(), name}] {
			if u.record != nil && !slot.hasMember(u.record) && u.ownerKey() == ownerKey(slot.NodeID(), slot.Service.GetSpec()) {
				add(u.record, func(backup *skepv1.BackupResult) bool { return Contains(backup, name) })
			}
		}
	}
	return list
}

// Continues reports whether a series still gets backups.
func (inv *Inventory) Continues(series Series) bool {
	return slices.ContainsFunc(inv.slots, func(slot *Slot) bool { return slot.series == series })
}

// Superseded returns the status of each series that has ended, and whose places a slot stores in its stead. The series of
// a removed service is never among them.
func (inv *Inventory) Superseded(by Slot) []*skepv1.BackupStatus {
	if by.Config.Mode == Dump {
		return nil
	}
	return slices.DeleteFunc(inv.formerSeries(&by), func(status *skepv1.BackupStatus) bool {
		isContinued := SeriesOf(status) == by.series || inv.Continues(SeriesOf(status))
		return isContinued || !slices.ContainsFunc(by.Names(), func(name string) bool { return Contains(status.GetGood(), name) })
	})
}

// ExpiredBy returns those backups of a superseded series that have expired if they count as a part of its successor. Both
// lists are oldest first, and of one owner. A backup stays if the successor's newest lacks some of its data. The last one,
// which the status records, stays while any other does.
func (r Retention) ExpiredBy(superseded, successor []*skepv1.VolumeBackup) []*skepv1.VolumeBackup {
	if len(superseded) == 0 || len(successor) == 0 {
		return nil
	}
	last, newest := superseded[len(superseded)-1], successor[len(successor)-1]
	both := slices.SortedStableFunc(slices.Values(slices.Concat(superseded, successor)), func(a, b *skepv1.VolumeBackup) int {
		return a.GetTime().AsTime().Compare(b.GetTime().AsTime())
	})
	expired := slices.DeleteFunc(r.Expired(both), func(b *skepv1.VolumeBackup) bool {
		lacksData := IsDump(b) || slices.ContainsFunc(PlacesOf(b), func(place string) bool { return !Contains(newest, place) })
		return lacksData || !slices.Contains(superseded, b)
	})
	if len(expired) == len(superseded) {
		return expired
	}
	return slices.DeleteFunc(expired, func(b *skepv1.VolumeBackup) bool { return b == last })
}
