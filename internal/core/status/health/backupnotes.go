package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// This file notes the data that backups leave out, for reasons that may be intended.

// inventory returns the inventory of the state.
func (e *evaluation) inventory() *backups.Inventory {
	if e.places == nil {
		e.places, e.runningBackups = backups.TakeWith(e.State, e.volumeRecords), backups.InProgress(e.State)
	}
	return e.places
}

func (e *evaluation) backupSlots() []backups.Slot { return e.inventory().Slots() }

// backupWait is Waiting for one of backupSlots.
func (e *evaluation) backupWait(slot backups.Slot) (text string, since time.Time) {
	return slot.Waiting(e.State, e.runningBackups, e.now)
}

// uncoveredNotes is one note about all data that has no backup, and for which nothing asks for one.
func uncoveredNotes(e *evaluation) []*skepv1.Problem {
	places := slices.DeleteFunc(e.inventory().Unaccepted(), (*skepv1.Place).GetProblem)
	if len(places) == 0 {
		return nil
	}
	var services []string
	for _, p := range places {
		services = append(services, p.GetService())
	}
	services = slices.Compact(services)
	text := backups.Describe(places[0])
	if len(places) > 1 {
		advice := "`skep volume ls` says how to cover them"
		if backups.AllTarget(e.State) == nil {
			advice = "`skep volume target add --all` backs up what it can, and `skep volume ls` lists them"
		}
		text = fmt.Sprintf("%d volumes and directories are not backed up, such as %s of service %s: %s", len(places),
			backups.Title(places[0]), services[0], advice)
	}
	return []*skepv1.Problem{{
		Code: problemcode.NotBackedUp, Kind: OfServices, Names: services, Command: "skep volume ls",
		Text: text + ". If this is intended, an admin runs `skep backup dismiss`",
	}}
}

// leftoverNotes names the backups of services that were removed long ago.
func leftoverNotes(e *evaluation) []*skepv1.Problem {
	var (
		services []string
		size     uint64
	)
	for _, status := range backups.Leftovers(e.State, e.now) {
		size += status.GetGood().GetBytes()
		if !slices.Contains(services, status.GetSlot().GetService()) {
			services = append(services, status.GetSlot().GetService())
		}
	}
	if len(services) == 0 || e.State.Whole() != e.State {
		return nil
	}
	command := "skep backup rm " + strings.Join(services, " ")
	return []*skepv1.Problem{{
		Code: problemcode.BackupLeftover, Kind: OfSwarm, Command: command,
		Text: fmt.Sprintf("the backups of services that were removed more than %d days ago hold %s of files, and never expire: `%s` deletes them",
			backups.LeftoverAge/(24*time.Hour), units.HumanSize(float64(size)), command),
	}}
}

// backupRemarks notes long pauses, and data that is in no backup yet.
func backupRemarks(e *evaluation) (list []*skepv1.Problem) {
	list = e.unstartedRemarks()
	for _, slot := range e.backupSlots() {
		list = append(list, e.slotRemarks(slot)...)
	}
	return list
}

func remark(service, code, format string, args ...any) *skepv1.Problem {
	return &skepv1.Problem{
		Code: code, Severity: Soon, Kind: OfServices, Names: []string{service}, Text: fmt.Sprintf(format, args...),
	}
}

func (e *evaluation) unstartedRemarks() (list []*skepv1.Problem) {
	for _, p := range e.inventory().Unstarted() {
		where := ""
		if p.GetHostname() != "" {
			where = " on node " + p.GetHostname()
		}
		list = append(list, remark(p.GetService(), problemcode.BackupOmitsVolume,
			"%s of service %s is not backed up until a task has started on it%s", backups.Title(p), p.GetService(), where))
	}
	return list
}

func (e *evaluation) slotRemarks(slot backups.Slot) (list []*skepv1.Problem) {
	if slot.Surplus {
		return nil
	}
	add := func(code, format string, args ...any) {
		list = append(list, remark(slot.Record.GetService(), code, format, args...))
	}
	name, paused := slot.Name(), time.Duration(slot.Status.GetGood().GetPausedMillis())*time.Millisecond
	if names := slot.Awaiting(); len(names) > 0 {
		what := strings.Join(names, ", ")
		if !backups.IsDirectory(what) {
			what = "volume " + what
		}
		add(problemcode.BackupOmitsVolume, "%s of %s is in no backup yet: `skep volume backup %[2]s` makes one now", what, name)
	}
	switch isLong := paused > longPause && slot.Config.Mode == backups.Pause; {
	case isLong && !slot.HasLabels:
		add(problemcode.BackupLongPause, "the last backup paused %s for %s: for a database, set the label %s, and list its files in %s",
			name, paused.Round(time.Second), volumespec.BackupDumpLabel, backups.ExcludeLabel)
	case isLong:
		add(problemcode.BackupLongPause, "the last backup paused %s for %s: the modes dump, for a database, "+
			"and hooks, for files that are written once, need no pause", name, paused.Round(time.Second))
	}
	return list
}

// backupNotes describes the backups of a service.
func (e *evaluation) backupNotes(service *api.Service) (notes []string) {
	name := model.NameOf(service)
	slots := e.inventory().SlotsOf(name)
	problems := slices.DeleteFunc(slices.Concat(e.uncoveredProblems(), e.unstartedRemarks()), func(p *skepv1.Problem) bool {
		return p.GetNames()[0] != name
	})
	for _, slot := range slots {
		problems = slices.Concat(problems, e.slotProblems(slot), e.slotRemarks(slot))
	}
	for _, p := range problems {
		notes = append(notes, p.GetText())
	}
	for _, slot := range slots {
		if slot.Err == nil && slot.Status != nil && !slot.Surplus {
			notes = append(notes, e.describeBackups(slot))
		}
	}
	if len(slots) > 0 {
		for _, p := range e.inventory().Uncovered(name) {
			if !p.GetProblem() {
				notes = append(notes, backups.Describe(p))
			}
		}
	}
	return notes[:min(len(notes), MaxNamed)]
}

func (e *evaluation) describeBackups(slot backups.Slot) string {
	when := func(r *skepv1.BackupResult) string {
		if r == nil {
			return "none"
		}
		return r.GetStartedAt().AsTime().Format(time.RFC3339)
	}
	next := "next " + slot.NextBackup(e.now).UTC().Format(time.RFC3339)
	if slot.Status.GetRunningSince() != nil {
		next = "one is in progress"
	} else if text, _ := e.backupWait(slot); text != "" {
		next = text
	}
	return fmt.Sprintf("backups of %s to target %s, mode %s: last %s, last restore test %s, %s", slot.Name(),
		slot.Target.GetName(), slot.Config.Mode, when(slot.Status.GetGood()), when(slot.Status.GetGoodTest()), next)
}
