package transfers

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// KeepOld is how long the old copy is kept after the slots have run on the new one.
	KeepOld = 24 * time.Hour
	// keepFailed is how long the record of a failure is kept.
	keepFailed = time.Hour
	// leadBeforePurge protects old copies from a leader whose clock is ahead.
	leadBeforePurge = time.Hour

	// A transfer fails when its nodes have been unreachable for copyTimeout, or for heldTimeout once its tasks are stopped.
	copyTimeout = 2 * time.Minute
	heldTimeout = 20 * time.Second
)

// Action is what the leader does next for a transfer.
type Action int

// The actions.
const (
	// Wait does nothing until the state changes or time passes.
	Wait Action = iota
	// Proceed does the nodes' part of the step, and then calls Advance.
	Proceed
	// GiveUp calls Fail.
	GiveUp
	// Unlock undoes the transfer on the source node, if that is in the swarm, and then calls Undone.
	Unlock
	// CleanUp retires the old copy, or deletes the new one after a failure, and then clears the field Cleanup.
	CleanUp
	// NoteRunning sets the field RanAt.
	NoteRunning
	// Purge deletes the old copy, and then the record.
	Purge
	// Drop deletes the record.
	Drop
)

// Times are the leader's observations of time.
type Times struct {
	// Clock is its wall clock.
	Clock time.Time
	// Leading is how long it has led, and Stalled how long the transfer has not reached its nodes.
	Leading, Stalled time.Duration
	// LastError is why the last attempt during Stalled has failed, or "".
	LastError string
}

// Decide returns the next action for a transfer. why is the reason for GiveUp, or what Wait waits for.
func Decide(s *store.Snapshot, t *skepv1.VolumeTransfer, at Times) (_ Action, why string) {
	from, to := s.Node(t.GetFromNodeId()), s.Node(t.GetToNodeId())
	whenUp := func(n *api.Node, a Action) (Action, string) {
		if n != nil && !model.NodeReady(n) {
			return Wait, "waiting for node " + model.NodeName(n)
		}
		return a, ""
	}
	switch step := t.GetStep(); {
	case Proceeding(t):
		return decideProceeding(s, t, at)
	case step == skepv1.VolumeTransfer_UNDOING:
		return whenUp(from, Unlock)
	case t.GetCleanup() && step == skepv1.VolumeTransfer_DONE:
		if !model.NodeReady(from) && from != nil && t.GetRanAt() == nil && serving(s, t) {
			return NoteRunning, ""
		}
		return whenUp(from, CleanUp)
	case t.GetCleanup():
		return whenUp(to, CleanUp)
	case step == skepv1.VolumeTransfer_FAILED:
		isNeeded := t.GetDrain() && Leaving(s, Record(s, t.GetSlots()[0])) || isNeededByStack(s, t, at.Clock)
		if at.Clock.Sub(t.GetEndedAt().AsTime()) < keepFailed || isNeeded {
			return Wait, ""
		}
		return Drop, ""
	case !serving(s, t):
		return Wait, ""
	case t.GetRanAt() == nil:
		return NoteRunning, ""
	case at.Clock.Sub(t.GetRanAt().AsTime()) < KeepOld || at.Leading < leadBeforePurge || isNeededByStack(s, t, at.Clock) ||
		slices.ContainsFunc(List(s), func(o *skepv1.VolumeTransfer) bool {
			return o.GetReverts() == t.GetId() && (!Ended(o) || o.GetCleanup())
		}):
		return Wait, ""
	case !HasSource(t) || from == nil:
		return Drop, ""
	default:
		return whenUp(from, Purge)
	}
}

func decideProceeding(s *store.Snapshot, t *skepv1.VolumeTransfer, at Times) (Action, string) {
	if why := Check(s, t); why != "" {
		return GiveUp, why
	}
	copying := t.GetStep() == skepv1.VolumeTransfer_COPYING
	switch {
	case SourceAway(s, t): // the tasks cannot run there either, and a partial copy is never used
		return Wait, "waiting for node " + t.GetFrom()
	case !lastCopy(s, t) && (at.Stalled > copyTimeout || at.Stalled > heldTimeout && !copying):
		if at.LastError != "" && model.NodeReady(s.Node(t.GetToNodeId())) {
			return GiveUp, "it made no progress: " + at.LastError
		}
		return GiveUp, "node " + t.GetTo() + " could not be reached, or the copy made no progress"
	case !model.NodeReady(s.Node(t.GetToNodeId())):
		return Wait, "waiting for node " + t.GetTo()
	default:
		return Proceed, ""
	}
}

// SourceAway reports whether a transfer in progress needs its source node, and that is not reachable.
func SourceAway(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	return HasSource(t) && !model.NodeReady(s.Node(t.GetFromNodeId())) && t.GetStep() != skepv1.VolumeTransfer_INSTALLING
}

func completed(t *api.Task) bool { return t.GetStatus().GetState() == api.TaskState_COMPLETE }

// Record returns the volume record of a slot, nil if there is none.
func Record(s *store.Snapshot, slot volumes.Slot) *skepv1.SlotVolumes {
	return volumes.Find(s, slot.GetService(), slot.GetSlot())
}

// serving reports whether the data of a transfer's slots is on reachable nodes, and the tasks that they should have are
// ready. Until then the old copy may be the last good one.
func serving(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	for _, slot := range t.GetSlots() {
		c := Record(s, slot).GetCurrent()
		if c != nil && (c.GetLost() || !model.NodeReady(s.Node(c.GetNodeId()))) {
			return false
		}
		replicas, wanted := volumes.Service(s, slot).GetSpec().GetReplicated().GetReplicas(), volumes.Wanted(s, slot)
		if len(wanted) == 0 && slices.ContainsFunc(volumes.Tasks(s, slot), completed) { // as a migration does
			continue
		}
		if replicas > 0 && !volumes.ScaledDown(s, slot) && !slices.ContainsFunc(wanted, workload.Ready) {
			return false
		}
	}
	return true
}
