package recoveryplan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file chooses the backup of each place.

// Repository is the repository of a series on a target.
type Repository struct {
	Target string
	Series backups.Series
	// Backups are what it has, oldest first, unless Err says why it cannot be read.
	Backups []*skepv1.VolumeBackup
	Err     error
}

// Repositories returns the repositories that may have one of some places, without their backups. restic cannot list
// them, and the state may be older than a series, so these include both series of each slot.
func Repositories(s *store.Snapshot, r *skepv1.Recovery, places []*skepv1.RecoveryPlace) (list []Repository) {
	add := func(target string, series backups.Series) {
		isListed := slices.ContainsFunc(list, func(o Repository) bool { return o.Target == target && o.Series.Path() == series.Path() })
		mayHave := func(p *skepv1.RecoveryPlace) bool { return isCandidate(s, r, p, series) }
		if target != "" && !isListed && slices.ContainsFunc(places, mayHave) {
			list = append(list, Repository{Target: target, Series: series})
		}
	}
	for _, status := range backups.List(s) {
		add(status.GetTarget(), backups.SeriesOf(status))
	}
	for _, p := range r.GetPlaces() {
		add(p.GetBackup().GetTarget(), backups.SeriesOf(p.GetBackup()))
		for _, slot := range p.GetSlots() {
			service := volumes.Service(s, slot)
			if own, err := backups.TargetOf(s, service, backups.Status(s, slot)); err == nil && backups.HasOwn(s, service) {
				add(own.GetName(), backups.OwnSeries(slot))
			}
			add(r.GetTarget(), backups.OwnSeries(slot))
			add(cmp.Or(backups.AllTarget(s).GetName(), r.GetTarget()), backups.Series{Service: slot.GetService(), Slot: slot.GetSlot(), All: true})
		}
	}
	return list
}

// isCandidate reports whether what a series has under the name of a place is that place, and not another node's.
func isCandidate(s *store.Snapshot, r *skepv1.Recovery, p *skepv1.RecoveryPlace, series backups.Series) bool {
	if recoveries.Lists(p, series.Service, series.Slot) {
		return true
	}
	if nodeID := nodeOf(s, r, series); nodeID != "" && p.GetNodeId() != "" {
		return nodeID == p.GetNodeId() || hasLeftBehind(s, r, p, series)
	}
	stack := stackOf(s, p.GetSlots()[0])
	return stack != "" && stackname.Contains(stack, series.Service) && !recoveries.Lists(p, series.Service, 0)
}

// hasLeftBehind reports whether a series has a place that an earlier, unfinished recovery had yet to restore, when it had
// already put the slot of the series on a new node. No other place may have that name.
func hasLeftBehind(s *store.Snapshot, r *skepv1.Recovery, p *skepv1.RecoveryPlace, series backups.Series) bool {
	wasPending := slices.ContainsFunc(recoveries.Get(s).GetPlaces(), func(o *skepv1.RecoveryPlace) bool {
		return Key(o) == Key(p) && recoveries.IsPending(o)
	})
	hasNamesake := slices.ContainsFunc(r.GetPlaces(), func(o *skepv1.RecoveryPlace) bool { return o != p && o.GetName() == p.GetName() })
	return wasPending && !hasNamesake && backups.Contains(series.Status(s).GetGood(), p.GetName())
}

// nodeOf returns the node on which the slot of a series had its data, or "".
func nodeOf(s *store.Snapshot, r *skepv1.Recovery, series backups.Series) string {
	for _, p := range r.GetPlaces() {
		if recoveries.Lists(p, series.Service, series.Slot) && p.GetNodeId() != "" {
			return p.GetNodeId()
		}
	}
	last, _ := hostdirs.LastNode(s, series.Service)
	return cmp.Or(volumes.Find(s, series.Service, series.Slot).GetCurrent().GetNodeId(), last)
}

func stackOf(s *store.Snapshot, slot volumes.Slot) string {
	return stackname.FromLabel(volumes.Service(s, slot).GetSpec().GetAnnotations())
}

// Choose gives some places of a record the newest backup that has them, or else a dump of their service. It
// passes over the backups of other swarms and generations.
func Choose(s *store.Snapshot, r *skepv1.Recovery, places []*skepv1.RecoveryPlace, found []Repository, clock time.Time) {
	owner := backups.OwnerOf(s)
	found = slices.Clone(found)
	for i := range found {
		found[i].Backups = slices.DeleteFunc(slices.Clone(found[i].Backups), func(b *skepv1.VolumeBackup) bool {
			return b.GetSwarm() != "" && !owner.Owns(b.GetSwarm(), b.GetTime().AsTime())
		})
	}
	for _, p := range places {
		choose(s, p, slices.DeleteFunc(slices.Clone(found), func(repo Repository) bool { return !isCandidate(s, r, p, repo.Series) }), clock)
		if p.GetBackup() == nil && p.GetError() == "" && needsNoDecision(s, p) {
			p.Outcome = skepv1.RecoveryPlace_SKIPPED
		}
	}
}

// choice is the newest backup of a place in one repository.
type choice struct {
	Repository

	backup *skepv1.VolumeBackup
	// doubt is why that may not be what a user wants, or nil.
	doubt error
}

// filesLead is by how much files may be older than a dump, and still be preferred. They are restored without a user,
// but their backups may have ended long ago.
const filesLead = 36 * time.Hour

func (c choice) rank() time.Time {
	if backups.IsDump(c.backup) {
		return c.backup.GetTime().AsTime().Add(-filesLead)
	}
	return c.backup.GetTime().AsTime()
}

// lacksRecorded describes a backup of a place that the state knows, that its target lacks, and that is newer than all
// choices.
func lacksRecorded(s *store.Snapshot, p *skepv1.RecoveryPlace, found []Repository, choices []choice, clock time.Time) string {
	for _, repo := range found {
		status := repo.Series.Status(s)
		good := status.GetGood()
		isAsNew := func(c choice) bool { return !c.backup.GetTime().AsTime().Before(good.GetStartedAt().AsTime()) }
		isRecorded := status.GetTarget() == repo.Target && backups.Contains(good, p.GetName())
		if isRecorded && !backups.Holds(repo.Backups, good, clock) && !slices.ContainsFunc(choices, isAsNew) {
			return fmt.Sprintf("target %s lacks its backup %.8s in %s: if the target is a copy, complete that and repeat the command. "+
				"`skep volume backups %s` lists any others", repo.Target, good.GetSnapshot(), repo.Series.Path(), p.GetName())
		}
	}
	return ""
}

func choose(s *store.Snapshot, p *skepv1.RecoveryPlace, found []Repository, clock time.Time) {
	p.Backup, p.BackupBytes, p.Dump, p.Error = nil, 0, false, ""
	var choices []choice
	for _, repo := range found {
		isOwn := recoveries.Lists(p, repo.Series.Service, repo.Series.Slot)
		if repo.Err != nil && (isOwn || backups.Contains(repo.Series.Status(s).GetGood(), p.GetName())) {
			p.Error = fmt.Sprintf("its backups in %s on target %s cannot be read: %v", repo.Series.Path(), repo.Target, repo.Err)
			return
		}
		list := slices.DeleteFunc(slices.Clone(repo.Backups), func(b *skepv1.VolumeBackup) bool {
			return !backups.Contains(b, p.GetName()) && (!backups.IsDump(b) || !isOwn || p.GetReadOnly())
		})
		if len(list) == 0 {
			continue
		}
		_, doubt := backups.Select(list, &skepv1.BackupSelector{Name: p.GetName()}, clock)
		choices = append(choices, choice{repo, list[len(list)-1], doubt})
	}
	p.Error = lacksRecorded(s, p, found, choices, clock)
	if len(choices) == 0 || p.GetError() != "" {
		return
	}
	best := slices.MaxFunc(choices, func(a, b choice) int { return a.rank().Compare(b.rank()) })
	p.Dump = backups.IsDump(best.backup)
	if best.doubt != nil && !p.GetDump() {
		p.Error = fmt.Sprintf("%s. `skep volume restore %s --backup ID` restores it", strings.TrimSuffix(best.doubt.Error(), "."), p.GetName())
		return
	}
	p.BackupBytes, p.Backup = best.backup.GetBytes(), &skepv1.BackupLocator{
		Target: best.Target, Slot: volumes.SlotOf(best.Series), All: best.Series.All,
		Snapshot: best.backup.GetSnapshot(), Time: best.backup.GetTime(),
	}
}

// needsNoDecision reports whether services may start although a place has no backup: no task is known to have used it,
// it is disposable, or it is a directory that they only read, and without which they fail.
func needsNoDecision(s *store.Snapshot, p *skepv1.RecoveryPlace) bool {
	keepsData := func(slot *skepv1.Slot) bool {
		return !volumespec.OptsOutOfStay(volumes.Service(s, slot).GetSpec().GetAnnotations())
	}
	return p.GetNodeId() == "" || recoveries.IsDirectory(p) && p.GetReadOnly() || !slices.ContainsFunc(p.GetSlots(), keepsData)
}
