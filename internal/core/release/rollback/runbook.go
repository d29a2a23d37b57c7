package rollback

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file chooses the backup that undoes a migration, and the steps to return to it. Nothing runs them but a user.

// RunbookOf returns the runbook for a deployment that has failed, is unstable or was undone, or that is a rollback. It
// is nil if no migration has run, if it has no backup, or if the data was restored or a release has succeeded since.
func RunbookOf(s *store.Snapshot, d *skepv1.DeploymentSummary, now time.Time) *skepv1.Runbook {
	var undone []uint64
	switch state := d.GetState(); {
	case d.GetDeploymentId() == "", d.GetEnded() == nil, state == deployments.Refused:
		return nil
	case d.GetRegression() != nil:
		undone = deployments.Revisions(d)
	case state == deployments.Deployed && d.GetUndoneBy() == "" && d.GetRollback() == nil:
		return nil
	}
	series, earlier := suspectedChanges(s, d.GetStack(), undone, 0, now)
	if len(series) == 0 {
		return remainingStep(s, d)
	}
	// A deployment without a migration is not a reason to doubt releases that had succeeded.
	isUnrelated := d.GetRollback() == nil && series[0].GetSucceeded() && series[0].GetDeploymentId() != d.GetDeploymentId()
	if isUnrelated || d.GetEnded().AsTime().Before(series[0].GetAt().AsTime()) {
		return nil
	}
	revision := series[0].GetRevision()
	if target := d.GetRollback(); target != nil && target.GetService() == "" {
		revision = min(revision, target.GetRevision())
	}
	return runbook(s, d.GetStack(), series, earlier, revision, now)
}

// RunbookFor returns the runbook for the migrations that the plan of a request leaves in the data, or nil.
func RunbookFor(s *store.Snapshot, req Request, plan *Plan, now time.Time) *skepv1.Runbook {
	stack := cmp.Or(req.Stack, stackname.FromLabel(req.Service.GetSpec().GetAnnotations()))
	series, earlier := suspectedChanges(s, stack, plan.Undone, plan.Restored, now)
	if len(series) == 0 {
		return nil
	}
	revision := series[0].GetRevision()
	if req.Service == nil {
		revision = min(revision, plan.Revision)
	}
	return runbook(s, stack, series, earlier, revision, now)
}

// suspectedChanges divides the open changes of a stack at the first that has failed, or that a rollback is about to undo,
// or else at the last. The earlier ones are of releases that had succeeded, and the stack has run on their data since.
func suspectedChanges(
	s *store.Snapshot, stack string, undone []uint64, restored uint64, now time.Time,
) (series, earlier []*skepv1.DataChange) {
	known, all := deployments.OpenChanges(s, stack, nil, 0, now), deployments.OpenChanges(s, stack, undone, restored, now)
	at := slices.IndexFunc(all, func(c *skepv1.DataChange) bool {
		isSame := func(other *skepv1.DataChange) bool { return other.GetDeploymentId() == c.GetDeploymentId() }
		return !c.GetSucceeded() || !slices.ContainsFunc(known, isSame)
	})
	if at < 0 {
		at = max(0, len(all)-1)
	}
	return all[at:], all[:at]
}

// remainingStep returns the last step for a user who has stopped the writers and restored the data, or else nil.
func remainingStep(s *store.Snapshot, d *skepv1.DeploymentSummary) *skepv1.Runbook {
	stack := d.GetStack()
	c, revisions := deployments.LastRestored(s, stack), history.OfStack(s, stack)
	if c == nil || len(revisions) == 0 || revisions[0].IsRollback || d.GetEnded().AsTime().Before(c.GetAt().AsTime()) {
		return nil
	}
	sc, err := scopeOf(s, Request{Stack: stack, Revision: c.GetRevision()})
	series := []*skepv1.DataChange{c}
	if err != nil || len(sc.stopCommands(series)) > 0 {
		return nil
	}
	return &skepv1.Runbook{Text: "The data has been restored, and the writers are stopped.", Steps: []*skepv1.RunbookStep{sc.lastStep(series)}}
}

// titleOf names the deployment of a change.
func (sc *scope) titleOf(c *skepv1.DataChange) string {
	for _, d := range deployments.Summaries(sc.s, sc.Stack) {
		if d.GetDeploymentId() == c.GetDeploymentId() {
			return strings.TrimSpace("deployment " + deployments.ShortID(d) + " " + deployments.Title(d))
		}
	}
	return "an earlier deployment"
}

// alternatives names the other backups of some changes. The swarm cannot tell which migration has done the damage.
func (sc *scope) alternatives(changes []*skepv1.DataChange, chosen []*skepv1.DeploymentBackup, now time.Time) (notes []string) {
	for _, c := range slices.Backward(changes) {
		for _, b := range c.GetBackups() {
			if b.GetSnapshot() != "" && !slices.Contains(chosen, b) {
				notes = append(notes, fmt.Sprintf("If the damage began with %s, restore %s instead: `%s`.",
					sc.titleOf(c), BackupText(b, now), sc.restoreCommand(b)))
			}
		}
	}
	return notes
}

func runbook(s *store.Snapshot, stack string, series, earlier []*skepv1.DataChange, revision uint64, now time.Time) *skepv1.Runbook {
	sc, err := scopeOf(s, Request{Stack: stack, Revision: revision})
	if err != nil {
		return nil
	}
	w := new(skepv1.Runbook)
	var names []string
	restore := &skepv1.RunbookStep{Title: "restore the data"}
	for _, list := range bySlot(series) {
		kept := slices.DeleteFunc(slices.Clone(list), func(b *skepv1.DeploymentBackup) bool { return b.GetSnapshot() == "" })
		if len(kept) == 0 {
			continue
		}
		first := kept[0]
		w.Backups, names = append(w.Backups, first), append(names, BackupText(first, now))
		restore.Commands = append(restore.Commands, sc.restoreCommand(first))
		if first != list[0] {
			w.Notes = append(w.Notes, fmt.Sprintf("An earlier migration has no such backup, so this one has its changes: "+
				"`skep volume backups %s` lists older ones.", sc.selector(first)))
		}
	}
	if len(w.GetBackups()) == 0 {
		return nil
	}
	w.Text = "The data from before " + sc.titleOf(series[0]) + " is in " + strings.Join(names, " and ") + ". These steps restore it, " +
		"and all writes since then are lost."
	w.Notes = slices.Concat(w.GetNotes(), sc.alternatives(slices.Concat(earlier, series), w.GetBackups(), now), sc.manualSteps(series))
	stops := sc.stopCommands(series)
	if len(stops) > 0 {
		w.Steps = append(w.Steps, &skepv1.RunbookStep{Title: "stop the writers", Commands: stops})
	}
	w.Steps = append(w.Steps, restore)
	if slices.ContainsFunc(w.GetBackups(), (*skepv1.DeploymentBackup).GetDump) {
		w.Steps = append(w.Steps, &skepv1.RunbookStep{Title: "load the dump with the database's own tool, as `skep volume dump --help` shows"})
		w.Notes = append(w.Notes, "The swarm cannot tell whether you have already loaded the dump.")
	}
	plan, err := For(s, Request{Stack: stack, Revision: revision, Secrets: sc.needsValues()})
	if len(stops) > 0 || err == nil && plan.Changes() || model.KindOf(err) == model.NotFound {
		w.Steps = append(w.Steps, sc.lastStep(series))
	}
	return w
}

// bySlot returns the backups of each slot, oldest first.
func bySlot(series []*skepv1.DataChange) (lists [][]*skepv1.DeploymentBackup) {
	slots := map[string][]*skepv1.DeploymentBackup{}
	for _, c := range series {
		for _, b := range c.GetBackups() {
			slots[volumes.SlotName(b)] = append(slots[volumes.SlotName(b)], b)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(slots)) {
		lists = append(lists, slots[name])
	}
	return lists
}

// BackupText names a backup with its age, as in "backup 4f2a91c7 of shop_db (3 minutes old)".
func BackupText(b *skepv1.DeploymentBackup, now time.Time) string {
	age := strings.ToLower(units.HumanDuration(max(0, now.Sub(b.GetTime().AsTime()))))
	return fmt.Sprintf("backup %.8s of %s (%s old)", b.GetSnapshot(), b.GetService(), age)
}
