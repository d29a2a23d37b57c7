package health

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// neededChoice returns why a task of a service's current spec cannot start until a user has decided about its data, or "".
func neededChoice(s *store.Snapshot, service *api.Service) string {
	if !volumes.Tracked(service.GetSpec()) {
		return ""
	}
	for t := range s.TasksByService(service.GetId()) {
		waits := t.GetDesiredState() <= api.TaskState_RUNNING && t.GetStatus().GetState() < api.TaskState_STARTING
		if !waits || t.GetStatus().GetErr() == "" || orch.Dirty(service, t, s.Node(t.GetNodeId())) {
			continue
		}
		slot := &skepv1.Slot{Service: model.NameOf(service), Slot: t.GetSlot()}
		if why := choiceOfTask(s, slot, t); why != "" && !isBeingTransferred(s, slot) {
			return volumes.SlotName(slot) + " cannot start, because " + why
		}
	}
	return ""
}

// choiceOfTask is neededChoice for one task that waits. A node that is down needs no choice: it may return by itself.
func choiceOfTask(s *store.Snapshot, slot *skepv1.Slot, t *api.Task) string {
	const choices = ": bring its data back, or start without that"
	at, record := volumes.Locate(s, t), transfers.Record(s, slot)
	restoreHasFailed := record.GetHeld() != "" && record.GetCurrent() == nil
	nodeWasRemoved := reason.OfTask(t).Has(reason.VolumeNodeRequired) && at.NodeID != "" && s.Whole().Node(at.NodeID) == nil
	missesLostCopy := at.Required && record.GetCurrent().GetLost() && record.GetServiceId() == t.GetServiceId()
	switch {
	case restoreHasFailed:
		return record.GetHeld()
	case at.Held != "", awaitsReports(s):
		return ""
	case at.Undecided != "":
		return at.Undecided
	case nodeWasRemoved:
		return "its node " + at.Hostname + " is not in the swarm" + choices
	case missesLostCopy:
		return "its volume on node " + record.GetCurrent().GetHostname() + " was deleted or replaced" + choices
	default:
		return ""
	}
}

// awaitsReports reports whether a node has yet to report its volumes to a restored state, which may end a doubt.
func awaitsReports(s *store.Snapshot) bool {
	return slices.ContainsFunc(volumes.Settings(s).GetUnreported(), func(id string) bool { return s.Whole().Node(id) != nil })
}

// isBeingTransferred reports whether a user has already chosen a restore or a failover, which is in progress.
func isBeingTransferred(s *store.Snapshot, slot *skepv1.Slot) bool {
	last := transfers.Last(transfers.List(s.Whole()), slot)
	return last != nil && !transfers.Ended(last)
}
