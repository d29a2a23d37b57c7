package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

const (
	// longPause is the longest pause of a backup that status does not mention.
	longPause = 10 * time.Second
	// failedChecks is how often in a row a repository must have been unreadable before that is a problem.
	failedChecks = 3
)

// backupProblems reports the backups of volumes that have failed, are late, incomplete, missing or untested, or have
// shrunk.
func backupProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, v := range e.withLabel(volumespec.BackupLabel) {
		if backups.Labeled(v.record) {
			list = append(list, e.serviceBackupProblems(v.record)...)
			e.lasted(e.now, time.Minute) // time alone makes backups late
		}
	}
	for _, target := range backups.Targets(e.State) {
		if last := target.GetSwarmCopy(); target.GetSwarm() && last.GetError() != "" && e.State.Whole() == e.State {
			list = append(list, withCommand("skep volume target ls", Type{problemcode.BackupFailed, Soon, OfSwarm}.Plain(
				"the leader could not store the swarm's own backup on target "+target.GetName()+": "+last.GetError()))...)
		}
	}
	return list
}

// backupWaitNotes names the backups and tests that wait for a user, or for one which has run for a while.
func backupWaitNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, v := range e.withLabel(volumespec.BackupLabel) {
		for _, slot := range backups.Slots(e.State, v.record) {
			if text, since := slot.Waiting(e.State, e.now); text != "" && e.lasted(since, Grace) {
				notes = append(notes, slotProblem(slot, problemcode.BackupWaiting, since, "ls", text)...)
			}
		}
	}
	return notes
}

func (e *evaluation) serviceBackupProblems(service *api.Service) []*skepv1.Problem {
	var list []*skepv1.Problem
	gaps := backups.Gaps(e.State, service.GetSpec())
	for _, gap := range gaps {
		list = append(list, &skepv1.Problem{
			Code: problemcode.BackupIncomplete, Severity: Soon, Kind: OfServices, Names: []string{model.NameOf(service)}, Text: gap.String(),
			Command: "skep volume ls",
		})
	}
	for _, slot := range backups.Slots(e.State, service) {
		hasGap := slices.ContainsFunc(gaps, func(g backups.Gap) bool { return g.Slot.GetSlot() == slot.Record.GetSlot() })
		if !slot.Surplus {
			list = slices.Concat(list, e.attemptProblem(slot, hasGap), repositoryProblem(slot), testProblem(slot, e.now))
		}
	}
	return list
}

// slotProblem returns one problem of a slot. command is the subcommand of `skep volume` that helps.
func slotProblem(slot backups.Slot, code string, since time.Time, command, text string) []*skepv1.Problem {
	return []*skepv1.Problem{{
		Code: code, Severity: Soon, Kind: OfServices, Names: []string{slot.Record.GetService()}, Since: stamp(since), Text: text,
		Command: "skep volume " + command + " " + volumes.SlotName(slot.Record),
	}}
}

// failure returns the error of a result. The output of a command may be private, so it says where that is shown
// instead.
func failure(slot backups.Slot, r *skepv1.BackupResult) string {
	text := reason.WithoutOutput(r.GetError(), r.GetOutput())
	if text != r.GetError() {
		text += "; `skep volume ls " + slot.Record.GetService() + "` shows its output"
	}
	return text
}

// attemptProblem reports a last backup that has failed or is late. A gap is reported by itself.
func (e *evaluation) attemptProblem(slot backups.Slot, hasGap bool) []*skepv1.Problem {
	name := volumes.SlotName(slot.Record)
	switch last, late := slot.Status.GetLast(), slot.LateSince(e.now); {
	case slot.Err != nil:
		return slotProblem(slot, problemcode.BackupFailed, time.Time{}, "backups", name+" is not backed up: "+slot.Err.Error())
	case hasGap && last.GetSnapshot() != "":
		return nil
	case last.GetError() != "":
		return slotProblem(slot, problemcode.BackupFailed, slot.FailingSince(e.now), "backup",
			"the last backup of "+name+" failed: "+failure(slot, last))
	case !late.IsZero() && slot.Doubt != "":
		return slotProblem(slot, problemcode.BackupLate, late, "ls",
			fmt.Sprintf("%s has had no backup since it was due at %s, because %s", name, late.UTC().Format(time.RFC3339), slot.Doubt))
	case !late.IsZero():
		list := slotProblem(slot, problemcode.BackupLate, late, "backup", fmt.Sprintf("%s has had no backup since it was due at %s: "+
			"node %s must be reachable, and no move or restore in progress",
			name, late.UTC().Format(time.RFC3339), slot.Record.GetCurrent().GetHostname()))
		if n := e.State.Node(slot.Record.GetCurrent().GetNodeId()); !e.nodeSince(n).After(late) { // a later loss is not the cause
			e.needs[list[0]] = n.GetId()
		}
		return list
	case last.GetWarning() != "":
		return slotProblem(slot, problemcode.BackupNotPruned, timeOf(last.GetEndedAt()), "backups",
			"the last backup of "+name+" succeeded, but "+last.GetWarning())
	default:
		return nil
	}
}

// repositoryProblem reports a repository that has lost a backup, or that cannot be read.
func repositoryProblem(slot backups.Slot) []*skepv1.Problem {
	name, status := volumes.SlotName(slot.Record), slot.Status
	switch missing, check := status.GetMissing(), status.GetLastCheck(); {
	case missing != nil:
		return slotProblem(slot, problemcode.BackupMissing, time.Time{}, "backups", fmt.Sprintf("target %s no longer holds backup %.8s of %s, "+
			"made at %s: find out what has deleted it. Once there is a new backup, `skep volume test %[3]s` ends this report",
			status.GetTarget(), missing.GetSnapshot(), name, missing.GetStartedAt().AsTime().Format(time.RFC3339)))
	case check.GetFailures() >= failedChecks && status.GetLast().GetError() == "":
		return slotProblem(slot, problemcode.BackupUnreadable, time.Time{}, "backups",
			fmt.Sprintf("the backups of %s on target %s cannot be read: %s", name, status.GetTarget(), check.GetError()))
	default:
		return nil
	}
}

// testProblem reports a restore test that has not passed, or is late.
func testProblem(slot backups.Slot, now time.Time) []*skepv1.Problem {
	name := volumes.SlotName(slot.Record)
	switch test, due := slot.Status.GetLastTest(), slot.UntestedSince(now); {
	case test.GetSkipped():
		return slotProblem(slot, problemcode.BackupUntested, timeOf(test.GetStartedAt()), "test",
			fmt.Sprintf("the restore test of backup %.8s of %s has not passed: %s", test.GetSnapshot(), name, test.GetError()))
	case test.GetError() != "":
		return slotProblem(slot, problemcode.BackupTestFailed, timeOf(test.GetStartedAt()), "test",
			fmt.Sprintf("the restore test of backup %.8s of %s failed: %s", test.GetSnapshot(), name, failure(slot, test)))
	case slot.Err == nil && !due.IsZero():
		return slotProblem(slot, problemcode.BackupUntested, due, "test", "the restore test of the backups of "+name+" is more than a day late")
	default:
		return nil
	}
}

// backupRemarks notes long pauses, and volumes that are in no backup for a reason that may be intended.
func backupRemarks(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, v := range e.withLabel(volumespec.BackupLabel) {
		list = append(list, serviceBackupRemarks(e.State, v.record)...)
	}
	return list
}

func serviceBackupRemarks(s *store.Snapshot, service *api.Service) []*skepv1.Problem {
	var list []*skepv1.Problem
	add := func(code, format string, args ...any) {
		list = append(list, &skepv1.Problem{
			Code: code, Severity: Soon, Kind: OfServices, Names: []string{model.NameOf(service)}, Text: fmt.Sprintf(format, args...),
		})
	}
	if text := backups.LeftOut(service.GetSpec()); text != "" {
		add(problemcode.BackupOmitsVolume, "%s", text)
	}
	slots, hasGap := backups.Slots(s, service), len(backups.Gaps(s, service.GetSpec())) > 0 // which is a problem of its own
	if backups.Labeled(service) && len(slots) == 0 && !hasGap {
		add(problemcode.BackupOmitsVolume, "service %s is not backed up: the swarm knows no data of it until a task has started",
			model.NameOf(service))
	}
	if len(slots) > 0 && !hasGap {
		for _, record := range backups.Omitted(s, service) {
			add(problemcode.BackupOmitsVolume, "%s is not backed up until a task has started with the current mounts", volumes.SlotName(record))
		}
	}
	for _, slot := range slots {
		name, paused := volumes.SlotName(slot.Record), time.Duration(slot.Status.GetGood().GetPausedMillis())*time.Millisecond
		if slot.Surplus {
			continue
		}
		if names := slot.Awaiting(); len(names) > 0 {
			add(problemcode.BackupOmitsVolume, "volume %s of %s is in no backup yet: `skep volume backup %[2]s` makes one now",
				strings.Join(names, ", "), name)
		}
		if sources := slot.Unrecorded(); len(sources) > 0 && !hasGap {
			add(problemcode.BackupOmitsVolume, "volume %s of %s is not backed up until a task has started on it on node %s",
				strings.Join(sources, ", "), name, slot.Record.GetCurrent().GetHostname())
		}
		if paused > longPause && slot.Config.Mode == backups.Pause {
			add(problemcode.BackupLongPause, "the last backup paused %s for %s: the modes dump, for a database, "+
				"and hooks, for files that are written once, need no pause", name, paused.Round(time.Second))
		}
	}
	return list
}

// backupNotes describes the backups of a service.
func (e *evaluation) backupNotes(service *api.Service) []string {
	s, now := e.State, e.now
	var notes []string
	for _, p := range slices.Concat(e.serviceBackupProblems(service), serviceBackupRemarks(s, service)) {
		notes = append(notes, p.GetText())
	}
	for _, slot := range backups.Slots(s, service) {
		if slot.Err != nil || slot.Status == nil || slot.Surplus {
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
		} else if text, _ := slot.Waiting(s, now); text != "" {
			next = text
		}
		notes = append(notes, fmt.Sprintf("backups of %s to target %s, mode %s: last %s, last restore test %s, %s", volumes.SlotName(slot.Record),
			slot.Target.GetName(), slot.Config.Mode, when(slot.Status.GetGood()), when(slot.Status.GetGoodTest()), next))
	}
	return notes[:min(len(notes), MaxNamed)]
}
