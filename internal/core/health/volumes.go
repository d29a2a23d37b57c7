package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// volumeProblems reports the data that needs a user's decision: copies that a slot has left behind, volumes that were
// found deleted or that services do not share, and tasks that wait for their data.
func volumeProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, record := range e.volumes.Displaced {
		list = append(list, missingNodeProblems(e.State, record)...)
		if !isDisposable(e.State, record) {
			list = append(list, leftCopyProblems(e.State, record)...)
		}
	}
	waits := e.waitingProblems()
	return slices.Concat(waits, list, findingProblems(e, waits))
}

// waitingProblems reports the tasks that wait without a limit for their data.
func (e *evaluation) waitingProblems() (list []*skepv1.Problem) {
	for _, v := range e.services {
		if !v.facts.hasTrackedData {
			continue
		}
		for _, t := range sortedBySlot(e.State, v.GetId()) {
			code, text := waitsForData(e.State, e.volumes, e.State.Service(v.GetId()), t)
			if text != "" && (code == undecided || e.lasted(model.StatusTime(t), Grace)) {
				p := &skepv1.Problem{
					Code: code, Severity: Impaired, Kind: OfServices, Names: []string{v.GetName()}, Since: stamp(model.StatusTime(t)), Text: text,
					Command: "skep volume ls " + v.GetName(),
				}
				if list = append(list, p); code == waiting {
					e.needs[p] = volumes.Locate(e.State, t).NodeID
				} else if volumes.SharesAll(v.record.GetSpec()) { // one choice ends the wait of all its replicas
					break
				}
			}
		}
	}
	return list
}

// sortedBySlot returns the newest task of each slot of a service that is meant to run.
func sortedBySlot(s *store.Snapshot, serviceID string) []*api.Task {
	tasks := slices.DeleteFunc(slices.Collect(s.TasksByService(serviceID)), func(t *api.Task) bool {
		return t.GetDesiredState() > api.TaskState_COMPLETE || ended(t)
	})
	slices.SortFunc(tasks, func(a, b *api.Task) int {
		return cmp.Or(cmp.Compare(a.GetSlot(), b.GetSlot()), b.GetMeta().GetCreatedAt().AsTime().Compare(a.GetMeta().GetCreatedAt().AsTime()))
	})
	return slices.CompactFunc(tasks, func(a, b *api.Task) bool { return a.GetSlot() == b.GetSlot() })
}

// The codes of the problems of tasks that wait for their data.
const (
	undecided   = "volume-undecided"
	waiting     = "volume-waiting"
	nodeMissing = "volume-node-missing"
)

// waitsForData returns why a task waits for a node or for a user's decision, with the code of that problem; otherwise "".
func waitsForData(s *store.Snapshot, survey volumes.Survey, service *api.Service, t *api.Task) (code, text string) {
	slot := &skepv1.Slot{Service: t.GetServiceAnnotations().GetName(), Slot: t.GetSlot()}
	if t.GetSpecVersion().GetIndex() != service.GetSpecVersion().GetIndex() && model.Started(t) {
		if why := survey.Undecided(slot); why != "" { // its update has paused, or will
			return undecided, "the next task of " + volumes.SlotName(slot) + " will wait, because " + why
		}
	}
	hasStarted := s.Node(t.GetNodeId()) != nil && model.Started(t)
	if t.GetStatus().GetErr() == "" && (t.GetNodeId() == "" || hasStarted) {
		return "", ""
	}
	at := volumes.Locate(s, t)
	record, node, name := transfers.Record(s, slot), s.Node(at.NodeID), volumes.SlotName(slot)
	if record == nil {
		record = &skepv1.SlotVolumes{Service: slot.GetService(), Slot: slot.GetSlot()}
	}
	var step string
	switch {
	case at.Undecided != "" && volumes.HasDroppedMounts(service, t):
		return undecided, fmt.Sprintf("%s waits, because %s. Before you choose, run `skep rollback %s`: "+
			"the task is of an earlier revision, which has other volumes", name, at.Undecided, slot.GetService())
	case at.Undecided != "":
		return undecided, name + " waits, because " + at.Undecided
	case !reason.OfTask(t).Has(reason.VolumeNodeRequired) || at.NodeID == "":
		return "", ""
	case node == nil && hasMissingWriter(s, at.NodeID, at.Volume, record): // which is reported
		return "", ""
	case node == nil:
		step = "let that host join again. " + ifLost(s, record, at.Volume)
	case isDown(node):
		step = "bring the node back, with `skep up` if it was stopped. " + ifLost(s, record, at.Volume)
	case node.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && movesOff(s, at.NodeID, at.Volume):
		return "", ""
	case node.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE:
		step = "run `skep drain " + at.Hostname + " --undo`" + orMove(s, slot, at)
	case node.GetStatus().GetState() != api.NodeStatus_READY:
		return "", ""
	default:
		return waiting, fmt.Sprintf("%s cannot run on node %s, which has its data: correct its constraints or reservations%s",
			name, at.Hostname, orMove(s, slot, at))
	}
	return waiting, fmt.Sprintf("%s waits for node %s, which has its data: %s", name, at.Hostname, step)
}

// orMove offers to move the data that a slot waits for, if that is possible.
func orMove(s *store.Snapshot, slot volumes.Slot, at volumes.Location) string {
	if command := volumes.MoveAdvice(s, slot, at.Volume, at.NodeID); command != "" {
		return ", or move the data with `" + command + "`"
	}
	return ""
}

// movesOff reports whether a drain moves a volume off a node.
func movesOff(s *store.Snapshot, nodeID, volume string) bool {
	return slices.ContainsFunc(transfers.Drains(s), func(d transfers.Drain) bool {
		return d.Record.GetCurrent().GetNodeId() == nodeID && volumes.Has(d.Record.GetCurrent(), volume)
	})
}

// volumeNotes describes the problems and findings of a service's volumes.
func volumeNotes(s *store.Snapshot, service *api.Service) []string {
	var notes []string
	for _, record := range volumes.List(s, model.NameOf(service)) {
		for _, p := range slices.Concat(missingNodeProblems(s, record), leftCopyProblems(s, record)) {
			if notes = append(notes, p.GetText()); p.GetCode() == nodeMissing {
				notes = append(notes, alternatives(record))
			}
		}
	}
	if !volumes.Tracked(service.GetSpec()) {
		return notes[:min(len(notes), MaxNamed)]
	}
	survey := volumes.SurveyOf(s, service)
	for _, t := range sortedBySlot(s, service.GetId()) {
		switch code, text := waitsForData(s, survey, service, t); code {
		case waiting:
			notes = append(notes, text, alternatives(&skepv1.Slot{Service: model.NameOf(service), Slot: t.GetSlot()}))
		case undecided:
			notes = append(notes, text)
		}
	}
	for _, f := range survey.Findings {
		if p := findingProblem(s, f); slices.Contains(p.GetNames(), model.NameOf(service)) {
			notes = append(notes, p.GetText())
		}
	}
	return notes[:min(len(notes), MaxNamed)]
}

// alternatives lists the ways to start a slot on another node. A problem names only the best one.
func alternatives(slot volumes.Slot) string {
	return fmt.Sprintf("to start %s elsewhere, name another node that has the data with `skep volume assign %[1]s NODE`, "+
		"start without the data with `skep volume release %[1]s`, or allow a separate copy with the label %[2]s=false",
		volumes.SlotName(slot), volumespec.StayLabel)
}
