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
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file notes the data that backups leave out, for reasons that may be intended.

// inventory returns the inventory of the state.
func (e *evaluation) inventory() *backups.Inventory {
	if e.places == nil {
		e.places, e.runningBackups = backups.Take(e.State), backups.InProgress(e.State)
	}
	return e.places
}

func (e *evaluation) backupSlots() []backups.Slot { return e.inventory().Slots() }

// backupWait is Waiting for one of backupSlots.
func (e *evaluation) backupWait(slot backups.Slot) (text string, since time.Time) {
	return slot.Waiting(e.State, e.runningBackups, e.now)
}

// withOwnBackups returns the services whose labels configure backups.
func (e *evaluation) withOwnBackups() []*service {
	candidates := e.withLabel(volumespec.BackupLabel)
	if backups.AllTarget(e.State) != nil {
		candidates = e.services
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(v *service) bool { return !backups.HasOwn(e.State, v.record) })
}

// uncoveredNotes is one note about all data that has no backup.
func uncoveredNotes(e *evaluation) []*skepv1.Problem {
	places := e.inventory().Unaccepted()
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
		if size += status.GetGood().GetBytes(); !slices.Contains(services, status.GetSlot().GetService()) {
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
	for _, v := range e.withOwnBackups() {
		list = append(list, e.serviceBackupRemarks(v.record)...)
	}
	for _, slot := range e.backupSlots() {
		list = append(list, e.slotRemarks(slot)...)
	}
	return list
}

func remark(service *api.Service, code, format string, args ...any) *skepv1.Problem {
	return &skepv1.Problem{
		Code: code, Severity: Soon, Kind: OfServices, Names: []string{model.NameOf(service)}, Text: fmt.Sprintf(format, args...),
	}
}

func (e *evaluation) serviceBackupRemarks(service *api.Service) (list []*skepv1.Problem) {
	s, name := e.State, model.NameOf(service)
	if !backups.HasOwn(s, service) || len(backups.Gaps(s, service.GetSpec())) > 0 { // which is a problem of its own
		return nil
	}
	if len(e.inventory().SlotsOf(name)) == 0 && e.inventory().AwaitsTask(name) {
		return append(list, remark(service, problemcode.BackupOmitsVolume,
			"service %s is not backed up: the swarm knows no data of it until a task has started", name))
	}
	if len(backups.Slots(s, service)) > 0 {
		for _, record := range backups.Omitted(s, service) {
			list = append(list, remark(service, problemcode.BackupOmitsVolume,
				"%s is not backed up until a task has started with the current mounts", volumes.SlotName(record)))
		}
	}
	return list
}

func (e *evaluation) slotRemarks(slot backups.Slot) (list []*skepv1.Problem) {
	if slot.Surplus {
		return nil
	}
	add := func(code, format string, args ...any) {
		list = append(list, remark(slot.Service, code, format, args...))
	}
	name, paused := slot.Name(), time.Duration(slot.Status.GetGood().GetPausedMillis())*time.Millisecond
	if names := slot.Awaiting(); len(names) > 0 {
		what := strings.Join(names, ", ")
		if !backups.IsDirectory(what) {
			what = "volume " + what
		}
		add(problemcode.BackupOmitsVolume, "%s of %s is in no backup yet: `skep volume backup %[2]s` makes one now", what, name)
	}
	if sources := slot.Unrecorded(); len(sources) > 0 && len(backups.Gaps(e.State, slot.Service.GetSpec())) == 0 {
		add(problemcode.BackupOmitsVolume, "volume %s of %s is not backed up until a task has started on it on node %s",
			strings.Join(sources, ", "), name, slot.Record.GetCurrent().GetHostname())
	}
	switch isLong := paused > longPause && slot.Config.Mode == backups.Pause; {
	case isLong && slot.All:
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
	problems, slots := slices.Concat(gapProblems(e.State, service), e.serviceBackupRemarks(service)), e.inventory().SlotsOf(name)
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
			notes = append(notes, backups.Describe(p))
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
