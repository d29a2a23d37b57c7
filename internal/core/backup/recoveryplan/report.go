package recoveryplan

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file says what runs, what waits and why.

const repeat = "repeat this command"

// Report describes a recovery. refused has the reasons why restores could not begin, by the Key of their places.
func Report(s *store.Snapshot, r *skepv1.Recovery, refused map[string]error) *skepv1.RecoveryReport {
	report := &skepv1.RecoveryReport{Recovery: r, Steps: slices.Concat(labelSteps(s, r), dumpSteps(r), r.GetSteps())}
	if i := slices.IndexFunc(r.GetImages(), recoveries.IsDue); i >= 0 {
		report.Activities = append(report.Activities, "restoring image "+r.GetImages()[i].GetName())
	}
	for _, p := range r.GetPlaces() {
		if t := Running(s, p); t != nil {
			report.Activities = append(report.Activities, "restoring "+Title(p)+" on node "+t.GetTo())
		}
	}
	if slices.ContainsFunc(Next(s, r), func(n Restore) bool { return refused[Key(n.Places[0])] == nil }) {
		report.Activities = append(report.Activities, "preparing the next restores")
	}
	isBusy, obstacles := len(report.GetActivities()) > 0, obstaclesOf(s, r, refused)
	for service := range s.Services() {
		if workload.OneOffOf(service.GetSpec().GetAnnotations()) != "" {
			continue
		}
		row := &skepv1.RecoveredService{Name: model.NameOf(service)}
		if places := recoveries.Awaited(s, r, service.GetSpec(), 0); len(places) > 0 {
			row.State, row.Reason = held(s, r, service, places, obstacles, isBusy)
		} else {
			row.State, row.Reason = free(s, r, service)
		}
		for _, p := range r.GetPlaces() {
			at := p.GetBackup().GetTime()
			isOlder := row.GetDataFrom() == nil || at.AsTime().Before(row.GetDataFrom().AsTime())
			if p.GetOutcome() == skepv1.RecoveryPlace_RESTORED && recoveries.Lists(p, row.GetName(), 0) && isOlder {
				row.DataFrom = at
			}
		}
		report.Services = append(report.Services, row)
	}
	slices.SortFunc(report.GetServices(), func(a, b *skepv1.RecoveredService) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return report
}

// obstaclesOf returns what keeps places from being restored, by their Key. One place stops its whole group.
func obstaclesOf(s *store.Snapshot, r *skepv1.Recovery, refused map[string]error) map[string]string {
	obstacles := map[string]string{}
	for _, group := range groups(s, r) {
		var text string
		if i := slices.IndexFunc(group, hasFailed); i >= 0 {
			text = fmt.Sprintf("%s is not restored: %s. Then %s, or do without it: `skep backup skip %s`", Title(group[i]),
				group[i].GetError(), repeat, group[i].GetName())
		}
		for _, p := range group {
			err := refused[Key(p)]
			if cause, isNotEmpty := errors.AsType[transfers.NotEmptyError](err); isNotEmpty {
				text = fmt.Sprintf("its restore cannot begin: %v. Move that data away and %s, or use it as it is with `skep backup skip PATH`",
					cause, repeat)
			} else if err != nil {
				text = fmt.Sprintf("its restore cannot begin: %v. Then %s", err, repeat)
			}
		}
		for _, p := range group {
			if HasFiles(p) || hasFailed(p) {
				obstacles[Key(p)] = text
			}
		}
	}
	return obstacles
}

// held describes a service that waits for some places.
func held(
	s *store.Snapshot, r *skepv1.Recovery, service *api.Service, places []*skepv1.RecoveryPlace, obstacles map[string]string, isBusy bool,
) (skepv1.RecoveredService_State, string) {
	name := model.NameOf(service)
	var dumped, lacking []*skepv1.RecoveryPlace
	for _, p := range places {
		switch {
		case s.Node(p.GetNodeId()) != nil:
			return skepv1.RecoveredService_WAITING, awaitNode(p)
		case obstacles[Key(p)] != "":
			return skepv1.RecoveredService_WAITING, obstacles[Key(p)]
		case p.GetDump():
			dumped = append(dumped, p)
		case p.GetBackup() == nil:
			lacking = append(lacking, p)
		}
	}
	if i := slices.IndexFunc(places, HasFiles); i >= 0 && isBusy {
		return skepv1.RecoveredService_RESTORING, ""
	} else if i >= 0 {
		return skepv1.RecoveredService_WAITING, fmt.Sprintf("%s is not restored yet: %s", Title(places[i]), repeat)
	}
	if len(dumped) > 0 {
		return skepv1.RecoveredService_WAITING, fmt.Sprintf("its backup is a dump: start it empty with `skep backup skip %s`, "+
			"and load what `%s` prints", name, dumpCommand(dumped[0]))
	}
	var titles []string
	for _, p := range lacking {
		titles = append(titles, Title(p))
	}
	state, advice := skepv1.RecoveredService_WITHOUT_BACKUP, "start without it"
	if slices.ContainsFunc(r.GetPlaces(), func(p *skepv1.RecoveryPlace) bool { return p.GetBackup() != nil && recoveries.Lists(p, name, 0) }) {
		state = skepv1.RecoveredService_WAITING
	}
	if slices.ContainsFunc(lacking, recoveries.IsDirectory) {
		advice = "put your own copy on the node if you have one, and continue"
	}
	return state, fmt.Sprintf("there is no backup of %s: %s with `skep backup skip %s`", strings.Join(titles, ", "), advice, name)
}

func awaitNode(p *skepv1.RecoveryPlace) string {
	return fmt.Sprintf("%s is on node %s, which has not connected: bring it back, or if it is lost, run `skep nodes rm %[2]s` "+
		"and repeat `skep backup restore --from`", Title(p), p.GetHostname())
}

func dumpCommand(p *skepv1.RecoveryPlace) string {
	b := p.GetBackup()
	return fmt.Sprintf("skep volume dump %s --from %s --backup %.8s", volumes.SlotName(b.GetSlot()), b.GetTarget(), b.GetSnapshot())
}

// free describes a service that no place holds.
func free(s *store.Snapshot, r *skepv1.Recovery, service *api.Service) (skepv1.RecoveredService_State, string) {
	spec := service.GetSpec()
	if workload.RunsToCompletion(spec) || spec.GetReplicated() != nil && model.Replicas(spec) == 0 {
		return skepv1.RecoveredService_IDLE, ""
	}
	if recoveries.ImageOf(r, spec, recoveries.IsDue) != nil {
		return skepv1.RecoveredService_RESTORING, ""
	}
	var running, wanted, finished int
	var waiting, failed *api.Task
	for t := range s.TasksByService(service.GetId()) {
		switch state := t.GetStatus().GetState(); {
		case state == api.TaskState_COMPLETE && model.Finished(t):
			finished++
		case s.Node(t.GetNodeId()) == nil && t.GetNodeId() != "":
		case state == api.TaskState_FAILED || state == api.TaskState_REJECTED:
			if at := model.StatusTime(t); at.After(r.GetStartedAt().AsTime()) && (failed == nil || at.After(model.StatusTime(failed))) {
				failed = t
			}
		case t.GetDesiredState() > api.TaskState_RUNNING || model.Terminal(state):
		case state == api.TaskState_RUNNING && model.NodeReady(s.Node(t.GetNodeId())):
			running, wanted = running+1, wanted+1
		default:
			wanted++
			if t.GetStatus().GetErr() != "" && !reason.OfTask(t).Has(reason.VolumesHeld) {
				waiting = t
			}
		}
	}
	image := recoveries.ImageOf(r, spec, func(i *skepv1.RecoveryImage) bool { return !i.GetRestored() })
	switch explain := ": see `skep explain " + model.NameOf(service) + "`"; {
	case finished > 0 && wanted == 0 && failed == nil: // as an init container
		return skepv1.RecoveredService_IDLE, ""
	case running > 0 && running == wanted && running+finished >= int(model.Replicas(spec)):
		return skepv1.RecoveredService_RUNNING, ""
	case image.GetError() != "":
		return skepv1.RecoveredService_WAITING, fmt.Sprintf("its image %s is not restored: %s. Then %s",
			image.GetName(), image.GetError(), repeat)
	case image != nil && (failed != nil || waiting != nil):
		return skepv1.RecoveredService_WAITING, fmt.Sprintf("there is no backup of its image %s: load it with `skep load`, or build it "+
			"with `skep deploy` or `skep git sync --force`", image.GetName())
	case waiting != nil:
		return skepv1.RecoveredService_WAITING, waiting.GetStatus().GetErr() + explain
	case failed != nil:
		return skepv1.RecoveredService_FAILING, cmp.Or(failed.GetStatus().GetErr(), "its task has failed") + explain
	case wanted == 0:
		return skepv1.RecoveredService_FAILING, "it has no task" + explain
	default:
		return skepv1.RecoveredService_STARTING, ""
	}
}

// labelSteps names the labels of lost nodes that no node has.
func labelSteps(s *store.Snapshot, r *skepv1.Recovery) (steps []string) {
	nodes := slices.Collect(s.Nodes())
	for _, lost := range r.GetLostNodes() {
		var flags []string
		for _, key := range slices.Sorted(maps.Keys(lost.GetLabels())) {
			if !slices.ContainsFunc(nodes, func(n *api.Node) bool {
				value, has := n.GetSpec().GetAnnotations().GetLabels()[key]
				return has && value == lost.GetLabels()[key]
			}) {
				flags = append(flags, "--label-add", key+"="+lost.GetLabels()[key])
			}
		}
		if len(flags) > 0 {
			steps = append(steps, fmt.Sprintf("node %s had labels that constraints may need: give them to its replacement with "+
				"`skep nodes set %[1]s %s`, and %s", lost.GetHostname(), printable.Command(flags...), repeat))
		}
	}
	return steps
}

// dumpSteps names the dumps of the services that have started empty.
func dumpSteps(r *skepv1.Recovery) (steps []string) {
	for _, p := range r.GetPlaces() {
		if !p.GetDump() || p.GetOutcome() != skepv1.RecoveryPlace_SKIPPED {
			continue
		}
		step := fmt.Sprintf("%s has started empty: unless you have done so, load what `%s` prints",
			p.GetBackup().GetSlot().GetService(), dumpCommand(p))
		if !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	return steps
}

// Restores counts the restores of a recovery that are in progress.
func Restores(s *store.Snapshot, r *skepv1.Recovery) (n int) {
	for _, t := range transfers.List(s) {
		isOwn := slices.ContainsFunc(r.GetPlaces(), func(p *skepv1.RecoveryPlace) bool { return p.GetTransferId() == t.GetId() })
		if isOwn && !transfers.Ended(t) {
			n++
		}
	}
	return n
}
