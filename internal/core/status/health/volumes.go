package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// volumeProblems reports the data that needs a user's decision: copies that a slot has left behind, volumes that were
// found deleted or that services do not share, and tasks that wait for their data.
func volumeProblems(e *evaluation) []*skepv1.Problem {
	var list []dataProblem
	for _, record := range e.volumes.Displaced {
		list = append(list, missingNodeProblems(e.State, record)...)
		if !isDisposable(e.State, record) {
			list = append(list, leftCopyProblems(e.State, record)...)
		}
	}
	waits := e.waitingProblems()
	return slices.Concat(waits, e.advised(list...), findingProblems(e, waits))
}

// volumeProblemsOf returns the problems and notes about the volumes of the service with a name, however young they are.
func volumeProblemsOf(s *store.Snapshot, name string) (list []dataProblem) {
	for _, record := range volumes.List(s, name) {
		list = slices.Concat(list, lostDataProblems(s, record), missingNodeProblems(s, record), leftCopyProblems(s, record))
	}
	service := s.Service(s.IDByName(model.Services, name))
	if service == nil {
		return list
	}
	survey := volumes.SurveyOf(s, service)
	if volumes.Tracked(service.GetSpec()) {
		for _, t := range sortedBySlot(s, service.GetId()) {
			if p, _ := waitsForData(s, survey, service, t); p.Problem != nil {
				list = append(list, p)
			}
		}
	}
	for _, f := range survey.Findings {
		if strings.EqualFold(f.Slot.GetService(), name) {
			list = append(list, findingProblem(s, f))
		}
	}
	return list
}

// waitingProblems reports the tasks that wait without a limit for their data.
func (e *evaluation) waitingProblems() (list []*skepv1.Problem) {
	for _, v := range e.services {
		if !v.facts.hasTrackedData {
			continue
		}
		for _, t := range sortedBySlot(e.State, v.GetId()) {
			p, nodeID := waitsForData(e.State, e.volumes, e.State.Service(v.GetId()), t)
			isUndecided := p.GetCode() == problemcode.VolumeUndecided
			if p.Problem == nil || !isUndecided && !isDown(e.State.Node(nodeID)) && !e.lasted(model.StatusTime(t), Grace) {
				continue
			}
			p.Since, list = stamp(model.StatusTime(t)), append(list, e.advised(p)...)
			if !isUndecided {
				e.needs[p.Problem] = nodeID
			} else if volumes.SharesAll(v.record.GetSpec()) { // one choice ends the wait of all its replicas
				break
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

// waitsForData returns the problem of a task that waits for a user's decision, or for the node with the returned ID. The
// problem is empty if it does not.
func waitsForData(s *store.Snapshot, survey volumes.Survey, service *api.Service, t *api.Task) (_ dataProblem, nodeID string) {
	slot := &skepv1.Slot{Service: t.GetServiceAnnotations().GetName(), Slot: t.GetSlot()}
	undecided := func(start string, q *volumes.Question) dataProblem {
		if len(recoveryplan.Unrestored(s, slot)) > 0 { // the recovery will answer it, and is reported
			return dataProblem{}
		}
		return aboutData(problemcode.VolumeUndecided, model.NameOf(service), start+", because "+q.Cause,
			func(a remedy.Advisor) []*skepv1.Remedy { return a.Answers(slot, q) })
	}
	if t.GetSpecVersion().GetIndex() != service.GetSpecVersion().GetIndex() && model.Started(t) {
		if q := survey.Question(slot); q != nil { // its update has paused, or will
			return undecided("the next task of "+volumes.SlotName(slot)+" will wait", q), ""
		}
	}
	hasStarted := s.Node(t.GetNodeId()) != nil && model.Started(t)
	if t.GetStatus().GetErr() == "" && (t.GetNodeId() == "" || hasStarted) {
		return dataProblem{}, ""
	}
	at := volumes.Locate(s, t)
	if at.Question != nil {
		return undecided(volumes.SlotName(slot)+" waits", at.Question), ""
	}
	// A transfer that holds the task waits for the node of its source too.
	isHeldForNode := at.Held != "" && isDown(s.Node(at.NodeID)) && transfers.HasSource(transfers.Active(s, slot))
	if at.NodeID == "" || !reason.OfTask(t).Has(reason.VolumeNodeRequired) && !isHeldForNode {
		return dataProblem{}, ""
	}
	return waitsForNode(s, slot, at), at.NodeID
}

// waitsForNode returns the problem of a slot that cannot start on the node of its data. It is empty if that needs no user.
func waitsForNode(s *store.Snapshot, slot *skepv1.Slot, at volumes.Location) dataProblem {
	node, name := s.Node(at.NodeID), volumes.SlotName(slot)
	record := cmp.Or(transfers.Record(s, slot), &skepv1.SlotVolumes{Service: slot.GetService(), Slot: slot.GetSlot()})
	text := fmt.Sprintf("%s waits for node %s, which has its data", name, at.Hostname)
	move := func(a remedy.Advisor) *skepv1.Remedy {
		return a.Move("move the data to another node", slot, at.Volume, at.NodeID, "")
	}
	var find advice
	switch {
	case node == nil && hasMissingWriter(s, at.NodeID, at.Volume, record): // which is reported
	case node == nil || isDown(node):
		find = ifNodeIsLost(s, record, at.Volume, at.NodeID, at.Hostname)
	case node.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && movesOff(s, at.NodeID, at.Volume):
	case node.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE:
		text += ", and is drained or paused"
		find = func(a remedy.Advisor) []*skepv1.Remedy { return []*skepv1.Remedy{a.Activate(at.NodeID), move(a)} }
	case node.GetStatus().GetState() == api.NodeStatus_READY && feature.Outdated(node.GetDescription()):
		text += ", and is too old for new tasks: upgrade it with `skep nodes upgrade`"
		find = func(remedy.Advisor) []*skepv1.Remedy { return nil }
	case node.GetStatus().GetState() == api.NodeStatus_READY:
		text = fmt.Sprintf("%s cannot run on node %s, which has its data", name, at.Hostname)
		find = func(a remedy.Advisor) []*skepv1.Remedy { return []*skepv1.Remedy{a.Allow(slot, at.NodeID), move(a)} }
	}
	if find == nil {
		return dataProblem{}
	}
	return aboutData(problemcode.VolumeWaiting, slot.GetService(), text, find)
}

// ifNodeIsLost advises a slot whose volume, which may be "", is on a node that is down or not in the swarm.
func ifNodeIsLost(s *store.Snapshot, record *skepv1.SlotVolumes, volume, nodeID, host string) advice {
	return func(a remedy.Advisor) []*skepv1.Remedy {
		back := a.BringBack(nodeID)
		if s.Node(nodeID) == nil {
			back = a.Rejoin("keep all data", host)
		}
		owner := record
		if record.GetCurrent() == nil { // it has not started on the volume yet
			if resolved, err := volumes.Resolve(s, volume); err == nil {
				owner = resolved
			}
		}
		return append([]*skepv1.Remedy{back}, a.WithoutNode(record, owner)...)
	}
}

// movesOff reports whether a drain moves a volume off a node.
func movesOff(s *store.Snapshot, nodeID, volume string) bool {
	return slices.ContainsFunc(transfers.Drains(s), func(d transfers.Drain) bool {
		return d.Record.GetCurrent().GetNodeId() == nodeID && volumes.Has(d.Record.GetCurrent(), volume)
	})
}
