package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
)

const (
	// longPause is the longest pause of a backup that status does not mention.
	longPause = 10 * time.Second
	// failedChecks is how often in a row a repository must have been unreadable before that is a problem.
	failedChecks = 3
	// queuedFor is how long a backup of --all may wait for others. They are all due at the same time.
	queuedFor = 24 * time.Hour
)

// backupProblems reports the backups of volumes that have failed, are late, incomplete, missing or untested, or have
// shrunk.
func backupProblems(e *evaluation) []*skepv1.Problem {
	list := e.uncoveredProblems()
	for _, slot := range e.backupSlots() {
		list = append(list, e.slotProblems(slot)...)
		e.lasted(e.now, time.Minute) // time alone makes backups late
	}
	for _, target := range backups.Targets(e.State) {
		list = append(list, e.secondWriterProblem(target)...)
		if last := target.GetSwarmCopy(); target.GetSwarm() && last.GetError() != "" && e.State.Whole() == e.State {
			list = append(list, withCommand("skep volume target ls", Type{problemcode.BackupFailed, Soon, OfSwarm}.Plain(
				"the leader could not store the swarm's own backup on target "+target.GetName(), last.GetError()))...)
		} else if target.GetAll() && last.GetWarning() != "" && e.State.Whole() == e.State {
			list = append(list, withCommand("skep backup now --state-only", Type{problemcode.BackupFailed, Soon, OfSwarm}.Plain(
				"the swarm's own backup on target "+target.GetName()+" is incomplete", last.GetWarning()))...)
		}
	}
	return list
}

// backupWaitNotes names the backups and tests that wait for a user, or for one which has run for a while.
func backupWaitNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, slot := range e.backupSlots() {
		if text, since := e.backupWait(slot); text != "" && e.lasted(since, Grace) {
			notes = append(notes, slotProblem(slot, problemcode.BackupWaiting, since, "ls", text)...)
		}
	}
	return notes
}

// uncoveredProblems is one problem for each service with data that backups are meant to have, and cannot.
func (e *evaluation) uncoveredProblems() (list []*skepv1.Problem) {
	for _, p := range e.inventory().Unaccepted() {
		if !p.GetProblem() {
			continue
		}
		if last := len(list) - 1; last >= 0 && list[last].GetNames()[0] == p.GetService() {
			list[last].Text = strings.TrimSuffix(list[last].GetText(), moreUncovered) + moreUncovered
			continue
		}
		list = append(list, &skepv1.Problem{
			Code: problemcode.BackupIncomplete, Severity: Soon, Kind: OfServices, Names: []string{p.GetService()},
			Text: backups.DescribeProblem(p), Command: "skep volume ls",
		})
	}
	return list
}

const moreUncovered = ". More of its data has no backup"

// secondWriterProblem reports another generation of the swarm that uses a target.
func (e *evaluation) secondWriterProblem(target *skepv1.BackupTarget) []*skepv1.Problem {
	other := backups.ActiveSecondWriter(e.State, target, e.now)
	if other == nil || e.State.Whole() != e.State {
		return nil
	}
	e.lasted(e.now, time.Hour) // an earlier generation falls silent
	who, step := "the swarm that this one has replaced", "turn its servers off, and end this report with"
	if backups.Follows(other.GetSwarm(), backups.OwnerOf(e.State).Name) {
		who, step = "a swarm that was recovered from this one", "turn one of them off. If this one stays, make it the newest with"
	}
	const command = "skep backup claim"
	return []*skepv1.Problem{{
		Code: problemcode.BackupTwoWriters, Severity: Soon, Kind: OfSwarm, Command: command,
		Text: fmt.Sprintf("%s (generation %s) has stored a backup on target %s at %s, so both may run the same services and jobs: %s `%s`",
			who, backups.GenerationOf(other.GetSwarm()), target.GetName(), other.GetTime().AsTime().Format(time.RFC3339), step, command),
	}}
}

func (e *evaluation) slotProblems(slot backups.Slot) []*skepv1.Problem {
	if slot.Surplus {
		return nil
	}
	return slices.Concat(e.attemptProblem(slot), repositoryProblem(slot), testProblem(slot, e.now))
}

// slotProblem returns one problem of a slot. command is the subcommand of `skep volume` that helps.
func slotProblem(slot backups.Slot, code string, since time.Time, command, text string) []*skepv1.Problem {
	return []*skepv1.Problem{{
		Code: code, Severity: Soon, Kind: OfServices, Names: []string{slot.Record.GetService()}, Since: stamp(since), Text: text,
		Command: "skep volume " + command + " " + slot.Name(),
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

// attemptProblem reports a last backup that has failed or is late. Data that is not covered is reported by itself.
func (e *evaluation) attemptProblem(slot backups.Slot) []*skepv1.Problem {
	name := slot.Name()
	switch last, late := slot.Status.GetLast(), slot.LateSince(e.now); {
	case slot.Err != nil:
		return slotProblem(slot, problemcode.BackupFailed, time.Time{}, "backups", name+" is not backed up: "+slot.Err.Error())
	case last.GetError() != "" && last.GetSnapshot() != "" && e.lacksVolume(slot):
		return nil
	case last.GetError() != "":
		return slotProblem(slot, problemcode.BackupFailed, slot.FailingSince(e.now), "backup",
			"the last backup of "+name+" failed: "+failure(slot, last))
	case !late.IsZero() && slot.Doubt != "":
		return slotProblem(slot, problemcode.BackupLate, late, "ls",
			fmt.Sprintf("%s has had no backup since it was due at %s, because %s", name, late.UTC().Format(time.RFC3339), slot.Doubt))
	case !late.IsZero() && !slot.HasLabels && e.now.Sub(late) < queuedFor && e.isQueued(slot):
		return nil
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

// lacksVolume reports whether it is a problem that a volume of a slot's service is not covered.
func (e *evaluation) lacksVolume(slot backups.Slot) bool {
	return slices.ContainsFunc(e.inventory().Uncovered(slot.Record.GetService()), func(p *skepv1.Place) bool {
		return p.GetProblem() && p.GetKind() == skepv1.Place_VOLUME
	})
}

func (e *evaluation) isQueued(slot backups.Slot) bool {
	text, _ := e.backupWait(slot)
	return text != ""
}

// repositoryProblem reports a repository that has lost a backup, or that cannot be read.
func repositoryProblem(slot backups.Slot) []*skepv1.Problem {
	name, status := slot.Name(), slot.Status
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
	name := slot.Name()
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
