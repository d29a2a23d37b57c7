package backups

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file decides which backups expire.

// Recent is for how long before the newest backup all others stay.
const Recent = 24 * time.Hour

// Retention is which backups stay, besides the newest.
type Retention struct {
	// Keep is as in Config.
	Keep map[string]int
	// Within keeps the backups of so long before the newest.
	Within time.Duration
	// Pinned are the IDs of further backups that stay.
	Pinned []string
}

// Expired returns the backups of one owner that may be deleted. The list is in the order in which they were made. None
// expires if a clock was wrong.
func (r Retention) Expired(list []*skepv1.VolumeBackup) []*skepv1.VolumeBackup {
	if len(list) == 0 || DatedLater(list) != nil {
		return nil
	}
	newest := list[len(list)-1]
	kept := slices.Concat(r.Pinned, r.lastOfPeriods(list), guarded(list), []string{newest.GetSnapshot()})
	return slices.DeleteFunc(slices.Clone(list), func(b *skepv1.VolumeBackup) bool {
		isRecent := newest.GetTime().AsTime().Sub(b.GetTime().AsTime()) < r.Within
		return isRecent || slices.Contains(kept, b.GetSnapshot())
	})
}

// DatedLater returns a backup that is dated later than the last of a list, or nil.
func DatedLater(list []*skepv1.VolumeBackup) *skepv1.VolumeBackup {
	for _, b := range list {
		if b.GetTime().AsTime().After(list[len(list)-1].GetTime().AsTime()) {
			return b
		}
	}
	return nil
}

// lastOfPeriods returns the ID of the last backup in each kept period. Only the periods that have a backup count.
func (r Retention) lastOfPeriods(list []*skepv1.VolumeBackup) (ids []string) {
	newestFirst := slices.SortedStableFunc(slices.Values(list), func(a, b *skepv1.VolumeBackup) int {
		return b.GetTime().AsTime().Compare(a.GetTime().AsTime())
	})
	for unit, count := range r.Keep {
		last := slices.CompactFunc(slices.Clone(newestFirst), func(a, b *skepv1.VolumeBackup) bool {
			return period(unit, a.GetTime().AsTime()) == period(unit, b.GetTime().AsTime())
		})
		for _, b := range last[:min(count, len(last))] {
			ids = append(ids, b.GetSnapshot())
		}
	}
	return ids
}

// period names the hour, day, week, month or year of a time. unit is a key of Keep.
func period(unit string, at time.Time) string {
	switch unit {
	case "hourly":
		return at.Format("2006-01-02 15")
	case "daily":
		return at.Format(time.DateOnly)
	case "weekly":
		return fmt.Sprint(at.ISOWeek())
	case "monthly":
		return at.Format("2006-01")
	default:
		return at.Format("2006")
	}
}
