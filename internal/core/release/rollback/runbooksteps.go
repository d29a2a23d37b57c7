package rollback

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file has the commands that return to the data from before a migration.

// lastStep returns the step that starts the earlier code.
func (sc *scope) lastStep(series []*skepv1.DataChange) *skepv1.RunbookStep {
	if !slices.ContainsFunc(sc.list, func(r history.StackRevision) bool { return r.Number == sc.Revision }) {
		return &skepv1.RunbookStep{Title: "roll back to the earlier release in `skep history " + sc.Stack + "`, or deploy its files"}
	}
	return &skepv1.RunbookStep{
		Title:    "roll back, which starts the writers",
		Commands: append(sc.startCommands(series), Advice{Name: sc.Stack, Revision: sc.Revision, Secrets: sc.needsValues()}.Command()),
	}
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
