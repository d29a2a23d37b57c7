package restores

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// recoveryPeriod is for how long a swarm that backs up a slot after another one counts as recovering it. Later backups
// hold data that was in use for a while, and their restore must not depend on an event that may have expired.
const recoveryPeriod = 7 * 24 * time.Hour

// Check returns the warnings about a backup that was selected from the annotated backups of a slot. It fails instead if
// the swarm may be recovering from the loss of another one or has a newer standby copy, and the user has not named the
// backup.
func Check(
	s *store.Snapshot, list *skepv1.ListVolumeBackupsResponse, b *skepv1.VolumeBackup, req *skepv1.RestoreVolumeRequest,
) (warnings []string, _ error) {
	named, a := req.GetBackup().GetSnapshot() != "", advice{list.GetSlot(), req}
	if text := newerStandby(s, list.GetSlot(), b); text != "" && req.GetAs() == "" {
		if !named {
			return nil, model.Errorf(model.Precondition, "%s, or select the backup with `%s`", text, a.selecting(b))
		}
		warnings = append(warnings, text)
	}
	if b.GetEarlierGeneration() {
		warnings = append(warnings, fmt.Sprintf("backup %.8s is from a server that this swarm had replaced, and lacks this swarm's writes",
			b.GetSnapshot()))
	}
	if b.GetSuperseded() {
		text := a.superseded(b)
		if b.GetForeign() && !named && req.GetBackup().GetAt() == nil {
			return nil, model.Errorf(model.Precondition, "%s, or select this one with `%s`", text, a.selecting(b))
		}
		warnings = append(warnings, text)
	}
	if lost := unrecovered(s, list, b); lost != nil {
		text := a.unrecovered(b, lost)
		if !named && recovering(s, list.GetSlot(), b) {
			return nil, model.Errorf(model.Precondition, "%s, or select this swarm's with `%s`", text, a.selecting(b))
		}
		warnings = append(warnings, text)
	}
	if text := NewerThanState(list.GetRestoredState(), b); text != "" {
		warnings = append(warnings, text)
	}
	return warnings, nil
}

// newerStandby describes the standby that has the last copy of writes which a backup lacks, or returns "".
func newerStandby(s *store.Snapshot, slot *skepv1.Slot, b *skepv1.VolumeBackup) string {
	t, err := transfers.NewFailover(s, slot)
	at := t.GetStandby().GetTime().AsTime()
	if err != nil || backups.IsDump(b) || !at.After(b.GetTime().AsTime()) {
		return ""
	}
	return "node " + t.GetTo() + " has a newer standby copy, from " + at.Format(time.RFC3339) +
		", which a restore would not use: to use it, " + transfers.FailoverCommand(s, t)
}

// unrecovered returns the last backup of the swarm that backed up a slot before this one, if b is a backup of this swarm
// and nothing shows that it continues that data. Otherwise it is nil.
func unrecovered(s *store.Snapshot, list *skepv1.ListVolumeBackupsResponse, b *skepv1.VolumeBackup) (last *skepv1.VolumeBackup) {
	own := func(b *skepv1.VolumeBackup) bool { return b.GetSwarm() != "" && !b.GetForeign() }
	all := list.GetBackups()
	if !own(b) || !slices.ContainsFunc(all[:slices.IndexFunc(all, own)], (*skepv1.VolumeBackup).GetForeign) {
		return nil
	}
	for _, other := range all {
		if other.GetForeign() {
			last = other
		}
	}
	// The swarm does not see a dump being loaded, but that of an empty database is not the larger one.
	hasGrown := backups.IsDump(b) && backups.IsDump(last) && b.GetBytes() > last.GetBytes()
	if hasGrown || restoredBefore(s, list.GetSlot(), b) {
		return nil
	}
	return last
}

// restoredBefore reports whether a backup was made of volumes that this swarm had restored, and not reverted.
func restoredBefore(s *store.Snapshot, slot *skepv1.Slot, b *skepv1.VolumeBackup) bool {
	// A transfer is exact, and soon deleted. Events last, but one that repeats keeps only its last time.
	for _, t := range transfers.List(s) {
		restored := t.GetKind() == skepv1.VolumeTransfer_RESTORE && t.GetStep() == skepv1.VolumeTransfer_DONE
		if restored && transfers.Involves(t, slot) && t.GetEndedAt().AsTime().Before(b.GetTime().AsTime()) {
			return true
		}
	}
	// Replicas may have volumes of the same name, which only their nodes tell apart.
	node := ""
	if len(volumes.List(s, slot.GetService())) > 1 {
		node = volumes.Find(s, slot.GetService(), slot.GetSlot()).GetCurrent().GetHostname()
	}
	for _, e := range timeline.List(s, timeline.Query{Node: node}) {
		replaced := e.GetType() == "volume-restored" || e.GetType() == "volume-reverted"
		if replaced && slices.Contains(b.GetVolumes(), e.GetVolume()) && e.GetTime().AsTime().Before(b.GetTime().AsTime()) {
			return e.GetType() == "volume-restored"
		}
	}
	return false
}

// recovering reports whether a backup was made within the recoveryPeriod of its slot.
func recovering(s *store.Snapshot, slot *skepv1.Slot, b *skepv1.VolumeBackup) bool {
	began := cmp.Or(backups.Status(s, slot).GetSince(), s.Whole().Cluster().GetMeta().GetCreatedAt())
	return b.GetTime().AsTime().Sub(began.AsTime()) < recoveryPeriod
}
