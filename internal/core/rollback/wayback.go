package rollback

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file chooses the backup that undoes a migration, and lists the steps to return to it. Nothing runs them but a user.

// WayBackOf returns the way back from a deployment that has failed, is unstable or was undone, or that is a rollback. It
// is nil if no migration has run, if it has no backup, or if the data was restored or a release has succeeded since.
func WayBackOf(s *store.Snapshot, d *skepv1.DeploymentSummary, now time.Time) *skepv1.WayBack {
	var undone []uint64
	switch state := d.GetState(); {
	case d.GetDeploymentId() == "", d.GetEnded() == nil, state == deployments.Refused:
		return nil
	case d.GetRegression() != nil:
		undone = deployments.Revisions(d)
	case state == deployments.Deployed && d.GetUndoneBy() == "" && d.GetRollback() == nil:
		return nil
	}
	series := deployments.OpenChanges(s, d.GetStack(), undone, 0, now)
	if len(series) == 0 || d.GetEnded().AsTime().Before(series[0].GetAt().AsTime()) {
		return nil
	}
	revision := series[0].GetRevision()
	if target := d.GetRollback(); target != nil && target.GetService() == "" {
		revision = min(revision, target.GetRevision())
	}
	return wayBack(s, d.GetStack(), series, revision, now)
}

// WayBackFor returns the way back from the migrations that the plan of a request leaves in the data, or nil.
func WayBackFor(s *store.Snapshot, req Request, plan *Plan, now time.Time) *skepv1.WayBack {
	stack := cmp.Or(req.Stack, stackname.FromLabel(req.Service.GetSpec().GetAnnotations()))
	series := deployments.OpenChanges(s, stack, plan.Undone, plan.Restored, now)
	if len(series) == 0 {
		return nil
	}
	revision := series[0].GetRevision()
	if req.Service == nil {
		revision = min(revision, plan.Revision)
	}
	return wayBack(s, stack, series, revision, now)
}

func wayBack(s *store.Snapshot, stack string, series []*skepv1.DataChange, revision uint64, now time.Time) *skepv1.WayBack {
	sc, err := scopeOf(s, Request{Stack: stack, Revision: revision})
	if err != nil {
		return nil
	}
	w := new(skepv1.WayBack)
	var names []string
	restore := &skepv1.WayBackStep{Title: "restore the data"}
	for _, list := range bySlot(series) {
		kept := slices.DeleteFunc(slices.Clone(list), func(b *skepv1.DeploymentBackup) bool { return b.GetSnapshot() == "" })
		if len(kept) == 0 {
			continue
		}
		first, newest := kept[0], kept[len(kept)-1]
		w.Backups, names = append(w.Backups, first), append(names, BackupText(first, now))
		restore.Commands = append(restore.Commands, sc.restoreCommand(first))
		if first != list[0] {
			w.Notes = append(w.Notes, fmt.Sprintf("An earlier migration has no such backup, so this one has its changes: "+
				"`skep volume backups %s` lists older ones.", sc.selector(first)))
		}
		if newest != first {
			w.Notes = append(w.Notes, fmt.Sprintf("If only the last attempt has damaged the data, %s loses fewer writes: "+
				"restore it instead, with `%s`.", BackupText(newest, now), sc.restoreCommand(newest)))
		}
	}
	if len(w.GetBackups()) == 0 {
		return nil
	}
	w.Text = "The data from before the migration is in " + strings.Join(names, " and ") + ". These steps return to it, " +
		"and all writes since then are lost."
	w.Notes = append(w.Notes, sc.manualSteps(series)...)
	stops := sc.stopCommands(series)
	if len(stops) > 0 {
		w.Steps = append(w.Steps, &skepv1.WayBackStep{Title: "stop the writers", Commands: stops})
	}
	w.Steps = append(w.Steps, restore)
	if slices.ContainsFunc(w.GetBackups(), (*skepv1.DeploymentBackup).GetDump) {
		w.Steps = append(w.Steps, &skepv1.WayBackStep{Title: "load the dump with the database's own tool, as `skep volume dump --help` shows"})
		w.Notes = append(w.Notes, "The swarm cannot tell whether you have already loaded the dump.")
	}
	isKnown := slices.ContainsFunc(sc.list, func(r history.StackRevision) bool { return r.Number == revision })
	switch plan, err := For(s, sc.Request); {
	case !isKnown || revision == 0:
		w.Steps = append(w.Steps, &skepv1.WayBackStep{Title: "deploy the files of the earlier release, which the history no longer has"})
	case len(stops) > 0 || err == nil && plan.Changes():
		w.Steps = append(w.Steps, &skepv1.WayBackStep{
			Title:    "roll back, which starts the writers",
			Commands: append(sc.startCommands(series), Advice{Name: stack, Revision: revision}.Command()),
		})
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

// selector returns the name by which commands find the slot of a backup.
func (sc *scope) selector(b *skepv1.DeploymentBackup) string {
	if len(volumes.List(sc.s, b.GetService())) > 1 {
		return volumes.SlotName(b)
	}
	return b.GetService()
}

func (sc *scope) restoreCommand(b *skepv1.DeploymentBackup) string {
	name := sc.selector(b)
	selection := fmt.Sprintf("%s --backup %.8s", name, b.GetSnapshot())
	isOnTarget := func(slot backups.Slot) bool { return slot.Target.GetName() == b.GetTarget() }
	if b.GetTarget() != "" && !slices.ContainsFunc(backups.Take(sc.s).SlotsOf(b.GetService()), isOnTarget) {
		selection += " --from " + b.GetTarget() // the release has changed the target
	}
	switch {
	case b.GetDump():
		return "skep volume dump " + selection + " -o " + name + ".dump"
	case b.GetHasDirectories():
		return "skep volume restore " + selection + " --replace --yes"
	default:
		return "skep volume restore " + selection
	}
}

// stopCommands stops all that may write to the restored services. The specs do not say which services do, so that is
// every other one. A restored service with a new image stops too, or it would convert the restored files again.
func (sc *scope) stopCommands(series []*skepv1.DataChange) (commands []string) {
	keepsRunning := map[string]bool{}
	for _, c := range series {
		for _, b := range c.GetBackups() {
			keepsRunning[b.GetService()] = !slices.Contains(upgraded(series), b.GetService())
		}
	}
	if job := deployments.RunningJob(sc.s, sc.Stack); job != "" { // it would continue on the restored data
		commands = append(commands, "skep rm --service "+job)
	}
	var scaled []string
	for _, name := range slices.Sorted(maps.Keys(sc.services)) {
		switch spec := sc.services[name].GetSpec(); {
		case keepsRunning[name], workload.RunsToCompletion(spec), workload.Scheduled(spec), isStoppedGlobal(spec):
		case spec.GetGlobal() != nil:
			commands = append(commands, "docker service update --detach --constraint-add "+noNode+" "+name)
		case spec.GetAnnotations().GetLabels()[workload.ScaleLabel] != "":
			commands = append(commands, "docker service update --label-rm "+workload.ScaleLabel+" --replicas 0 "+name)
		case spec.GetReplicated().GetReplicas() > 0:
			scaled = append(scaled, name+"=0")
		}
	}
	if len(scaled) > 0 {
		commands = append(commands, "skep scale "+strings.Join(scaled, " "))
	}
	return commands
}

// manualSteps names the services for which the steps have no command.
func (sc *scope) manualSteps(series []*skepv1.DataChange) (notes []string) {
	for _, name := range slices.Sorted(maps.Keys(sc.services)) {
		isDumpOfUpgrade := slices.ContainsFunc(series, func(c *skepv1.DataChange) bool {
			return slices.Contains(c.GetUpgraded(), name) && slices.ContainsFunc(c.GetBackups(), func(b *skepv1.DeploymentBackup) bool {
				return b.GetDump() && b.GetService() == name
			})
		})
		switch {
		case workload.Scheduled(sc.services[name].GetSpec()):
			notes = append(notes, "The scheduled job "+name+" is not stopped: take these steps between its runs.")
		case isDumpOfUpgrade:
			notes = append(notes, "Service "+name+" has a new image: roll it back before you load the dump, "+
				"and give it an empty volume if that image has converted its files.")
		}
	}
	return notes
}

// upgraded returns the services with a new image whose files are restored.
func upgraded(series []*skepv1.DataChange) (names []string) {
	for _, c := range series {
		for _, b := range c.GetBackups() {
			if !b.GetDump() && slices.Contains(c.GetUpgraded(), b.GetService()) && !slices.Contains(names, b.GetService()) {
				names = append(names, b.GetService())
			}
		}
	}
	return names
}

// startCommands returns those services to their earlier images first, because the writers may fail without them.
func (sc *scope) startCommands(series []*skepv1.DataChange) (commands []string) {
	for _, name := range upgraded(series) {
		revisions := history.Of(sc.s, sc.services[name].GetId())
		if at := slices.IndexFunc(revisions, func(r history.Revision) bool { return r.StackNumber() <= sc.Revision }); at >= 0 {
			commands = append(commands, Advice{Name: name, Revision: revisions[at].Number}.Command())
		}
	}
	return commands
}

// noNode is a constraint that stops a global service.
const noNode = "node.id==none"

func isStoppedGlobal(spec *api.ServiceSpec) bool {
	return slices.Contains(spec.GetTask().GetPlacement().GetConstraints(), noNode)
}
