package volumebackups

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file finds out from backups which slot had the data of a service.

// maxGap is the number of slots in a row without backups at which a search ends. restic cannot list repositories.
const maxGap = 4

// choose returns the backup that a user means, and whether restoring it makes its slot the primary one. Unless the user
// has named the slot or the backup, it refuses if another slot had the service's data.
func (c *Controller) choose(ctx context.Context, l *listing, sel *skepv1.BackupSelector) (_ *skepv1.VolumeBackup, primary bool, _ error) {
	b, refusal := l.choose(sel)
	if !strings.EqualFold(volumes.SlotName(l.series), volumes.SlotName(l.GetSlot())) { // its backups speak of another slot
		return b, false, refusal
	}
	slot, known := l.GetSlot(), volumes.Primary(l.state, l.GetSlot().GetService())
	implied := sel.GetSnapshot() == "" && !strings.EqualFold(sel.GetName(), volumes.SlotName(slot)) &&
		(strings.EqualFold(sel.GetName(), slot.GetService()) || known == slot.GetSlot())
	primary = slot.GetSlot() != 0 && b.GetPrimarySlot() == slot.GetSlot() && (b.GetForeign() || known == 0)
	newest := map[string]*skepv1.VolumeBackup{b.GetSwarm(): b}
	if (b == nil || b.GetForeign()) && (implied || primary) && slot.GetSlot() != 0 {
		if err := c.addAllSlots(ctx, l, sel, newest); err != nil && implied {
			return nil, false, cmp.Or(refusal,
				model.Errorf(model.Precondition, "%w. To do without them, name the slot, as %s", err, volumes.SlotName(slot)))
		}
	}
	for _, swarm := range slices.Sorted(maps.Keys(newest)) {
		if n := newest[swarm].GetPrimarySlot(); implied && n != 0 && n != slot.GetSlot() {
			return nil, false, model.Errorf(model.Precondition, "the data of service %s was in slot %d at %s, not in slot %d: "+
				"name the slot, as %[1]s.%[2]d", slot.GetService(), n, newest[swarm].GetTime().AsTime().Format(time.RFC3339), slot.GetSlot())
		}
	}
	return b, primary && newest[b.GetSwarm()].GetPrimarySlot() == slot.GetSlot(), refusal
}

// addAllSlots updates the newest backup of each swarm from all slots of a service. The backups of a slot end when
// its node is lost, so they may not know of a later primary slot.
func (c *Controller) addAllSlots(
	ctx context.Context, l *listing, sel *skepv1.BackupSelector, newest map[string]*skepv1.VolumeBackup,
) error {
	for number, last := uint64(1), uint64(1); number <= last+maxGap; number++ {
		other := l
		if number != l.GetSlot().GetSlot() {
			var err error
			other, err = c.openSlot(ctx, l, number)
			if err != nil {
				return err
			}
		}
		for _, b := range other.GetBackups() {
			at := b.GetTime().AsTime()
			last = number
			if at.After(newest[b.GetSwarm()].GetTime().AsTime()) && (sel.GetAt() == nil || !at.After(sel.GetAt().AsTime())) {
				newest[b.GetSwarm()] = b
			}
		}
	}
	return nil
}

// openSlot reads the backups of another slot of a listing's service. One that was added after a label is in the other
// directory of the target.
func (c *Controller) openSlot(ctx context.Context, l *listing, number uint64) (*listing, error) {
	series := backups.Series{Service: l.series.Service, Slot: number, All: l.series.All}
	other, err := c.open(ctx, l.query, volumes.SlotOf(series), series, l.GetTarget())
	if err != nil || len(other.GetBackups()) > 0 || !series.All {
		return other, err
	}
	series.All = false
	return c.open(ctx, l.query, volumes.SlotOf(series), series, l.GetTarget())
}
