package health

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// backupProblems reports the backups of volumes that have failed, are late or untested, or have shrunk.
func backupProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, v := range e.services {
		for _, slot := range backups.Slots(e.State, v.record) {
			list = append(list, slotBackupProblems(slot, e.now)...)
			e.lasted(e.now, time.Minute) // time alone makes backups late
		}
	}
	if more := len(list) - maxGroups; more > 0 {
		list = append(list[:maxGroups], Type{"backup-failed", Soon, OfServices}.Plain(
			fmt.Sprintf("%d more problems with backups: `skep volume ls` shows the last backup of each volume", more))...)
	}
	for _, target := range backups.Targets(e.State) {
		if last := target.GetSwarmCopy(); target.GetSwarm() && last.GetError() != "" && e.State.Whole() == e.State {
			list = append(list, Type{"backup-failed", Soon, OfSwarm}.Plain(
				"the leader could not store the swarm's own backup on target "+target.GetName()+": "+last.GetError())...)
		}
	}
	return list
}

func slotBackupProblems(slot backups.Slot, now time.Time) []*skepv1.Problem {
	var list []*skepv1.Problem
	name, status := volumes.SlotName(slot.Record), slot.Status
	add := func(code string, since time.Time, command, text string) {
		list = append(list, &skepv1.Problem{
			Code: code, Severity: Soon, Kind: OfServices, Names: []string{slot.Record.GetService()}, Since: stamp(since), Text: text,
			Command: "skep volume " + command + " " + name,
		})
	}
	switch last, late := status.GetLast(), slot.LateSince(now); {
	case slot.Err != nil:
		add("backup-failed", time.Time{}, "backups", name+" is not backed up: "+slot.Err.Error())
	case last.GetError() != "":
		add("backup-failed", timeOf(last.GetEndedAt()), "backup", "the last backup of "+name+" failed: "+backups.WithoutOutput(last.GetError()))
	case !late.IsZero():
		add("backup-late", late, "backup", fmt.Sprintf("%s has had no backup since it was due at %s: node %s must be reachable, "+
			"and no move or restore in progress", name, late.UTC().Format(time.RFC3339), slot.Record.GetCurrent().GetHostname()))
	case last.GetWarning() != "":
		add("backup-not-pruned", timeOf(last.GetEndedAt()), "backups", "the last backup of "+name+" succeeded, but "+last.GetWarning())
	}
	switch test, due := status.GetLastTest(), slot.UntestedSince(now); {
	case test.GetError() != "":
		add("backup-test-failed", timeOf(test.GetEndedAt()), "test", fmt.Sprintf("the restore test of backup %.8s of %s failed: %s",
			test.GetSnapshot(), name, backups.WithoutOutput(test.GetError())))
	case slot.Err == nil && !due.IsZero():
		add("backup-untested", due, "test", "the restore test of the backups of "+name+" is more than a day late")
	}
	return list
}

// backupNotes describes the backups of a service.
func backupNotes(s *store.Snapshot, service *api.Service, now time.Time) []string {
	var notes []string
	for _, slot := range backups.Slots(s, service) {
		for _, p := range slotBackupProblems(slot, now) {
			notes = append(notes, p.GetText())
		}
		if slot.Err != nil || slot.Status == nil {
			continue
		}
		when := func(r *skepv1.BackupResult) string {
			if r == nil {
				return "none"
			}
			return r.GetStartedAt().AsTime().Format(time.RFC3339)
		}
		next := "next " + slot.NextBackup(now).UTC().Format(time.RFC3339)
		if slot.Status.GetRunningSince() != nil {
			next = "one is in progress"
		}
		notes = append(notes, fmt.Sprintf("backups of %s to target %s, mode %s: last %s, last restore test %s, %s", volumes.SlotName(slot.Record),
			slot.Target.GetName(), slot.Config.Mode, when(slot.Status.GetGood()), when(slot.Status.GetGoodTest()), next))
	}
	return notes[:min(len(notes), MaxNamed)]
}
