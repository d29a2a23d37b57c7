package remedy

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has the remedies that choose among the copies on the nodes, or change how a service uses them.

// Assign makes a slot use the copy on a node of the swarm.
func (a Advisor) Assign(goal string, slot volumes.Slot, nodeID string) *skepv1.Remedy {
	return a.assign(goal, "", slot, nodeID)
}

// AcceptLoss lets a slot start on the node that has lost its data. The state does not show whether the directory is
// missing.
func (a Advisor) AcceptLoss(slot volumes.Slot, nodeID string) *skepv1.Remedy {
	return a.assign("start with what that node has now, without the former data",
		"If the volume's directory is missing, also create it, as the task's error says", slot, nodeID)
}

// assign lets a slot use what a node has. The steps before come just ahead of that.
func (a Advisor) assign(goal, effect string, slot volumes.Slot, nodeID string, before ...*skepv1.RemedyStep) *skepv1.Remedy {
	if a.s.Node(nodeID) == nil {
		return nil
	}
	ready := a.readying(nodeID)
	if !volumes.Eligible(a.s, slot, nodeID) {
		ready = append(ready, a.onNode(skepv1.RemedyStep_ALLOW_NODE, slot, nodeID))
	}
	assign := orIgnoringStandby(a.onNode(skepv1.RemedyStep_ASSIGN, slot, nodeID))
	return a.first(goal, effect, product(a.preparations(), []steps{ready}, []steps{before}, assign)...)
}

// Release lets a slot start without its data.
func (a Advisor) Release(slot volumes.Slot, effect string) *skepv1.Remedy {
	release := orIgnoringStandby(onSlot(skepv1.RemedyStep_RELEASE, slot))
	return a.first("start without the data", effect, product(a.preparations(), a.unblocking(slot), release)...)
}

// Dismiss accepts the data of a slot as it is.
func (a Advisor) Dismiss(goal string, slot volumes.Slot) *skepv1.Remedy {
	return a.first(goal, "", steps{onSlot(skepv1.RemedyStep_DISMISS, slot)})
}

// DismissService is Dismiss for all slots and bind mounts of a service.
func (a Advisor) DismissService(goal, service string) *skepv1.Remedy {
	return a.first(goal, "", steps{{Action: skepv1.RemedyStep_DISMISS, Slot: &skepv1.Slot{Service: service}, AllSlots: true}})
}

// Move moves the copy of a volume off a node: to the one with the ID to, or to any for "". waiting is the slot that
// needs it.
func (a Advisor) Move(goal string, waiting volumes.Slot, volume, from, to string) *skepv1.Remedy {
	var moves []steps
	for _, slot := range append([]*skepv1.Slot{volumes.SlotOf(waiting)}, volumes.ConsumersOf(a.s, volume)...) {
		current := transfers.Record(a.s, slot).GetCurrent()
		if current.GetNodeId() != from || !volumes.Has(current, volume) || len(moves) == maxMovers {
			continue
		}
		move := onSlot(skepv1.RemedyStep_MOVE, slot)
		if to != "" {
			move = a.onNode(skepv1.RemedyStep_MOVE, slot, to)
		}
		moves = append(moves, steps{move})
	}
	return a.first(goal, "", moves...)
}

// maxMovers bounds the slots by whose names a move is tried. All that use a copy move together.
const maxMovers = 3

// Answers returns the ways to end the wait of a slot for a choice.
func (a Advisor) Answers(slot volumes.Slot, q *volumes.Question) (list []*skepv1.Remedy) {
	// Commands decide about the volumes of the current spec, while a task of the previous one may wait for others.
	a.orFirst = steps{onSlot(skepv1.RemedyStep_ROLLBACK, slot)}
	settings := volumes.Settings(a.s)
	if q.AwaitsReports {
		for _, id := range settings.GetUnreported() {
			if a.s.Node(id).GetStatus().GetState() == api.NodeStatus_DOWN && len(list) < maxAwaited {
				list = append(list, a.BringBack(id), a.first("stop waiting for that node", "", a.removing(id)))
			}
		}
	}
	if q.AwaitsFormerManagers {
		list = append(list, a.Rejoin("see which data it has", settings.GetFormerManagers()[0]))
	}
	failover, _ := a.failover(slot)
	list = append(list, failover)
	if q.Apart && len(q.Candidates) == 2 {
		const goal = "bring them together"
		x, y := q.Candidates[0], q.Candidates[1]
		list = append(list, cmp.Or(a.Move(goal, slot, x.Volume, x.NodeID, y.NodeID), a.Move(goal, slot, y.Volume, y.NodeID, x.NodeID)))
	}
	for i, c := range q.Candidates {
		if !slices.ContainsFunc(q.Candidates[:i], func(o volumes.Candidate) bool { return o.NodeID == c.NodeID }) {
			list = append(list, a.Assign("use what node "+model.NodeName(a.s.Node(c.NodeID))+" has", slot, c.NodeID))
		}
	}
	if q.MayStartEmpty {
		list = append(list, a.Release(slot, ""))
	}
	return list
}

// maxAwaited bounds the remedies for the nodes that a restored state waits for.
const maxAwaited = 4

// Label gives the mounts of a slot's volume a value of the label skep.copies.
func (a Advisor) Label(goal string, slot volumes.Slot, volume, value string) *skepv1.Remedy {
	label := onSlot(skepv1.RemedyStep_LABEL_VOLUME, slot)
	label.Volume, label.Label = volume, value
	for _, v := range transfers.Record(a.s, slot).GetCurrent().GetVolumes() {
		if v.GetName() == volume { // its source may be a template
			label.Volume = v.GetSource()
		}
	}
	return a.first(goal, "", steps{label})
}

// Remount returns a slot to a volume that it no longer mounts, by a rollback if that does it.
func (a Advisor) Remount(slot volumes.Slot, volume string) *skepv1.Remedy {
	goal := "use volume " + volume + " again"
	a.Persists = func(after *store.Snapshot) bool { return !volumes.Mounts(volumes.Service(after, slot), slot, volume) }
	rollback := a.first(goal, "Correct the compose file too, or the next deployment repeats the change",
		steps{onSlot(skepv1.RemedyStep_ROLLBACK, slot)})
	return cmp.Or(rollback, a.first(goal, "", steps{{Action: skepv1.RemedyStep_MOUNT_VOLUME, Slot: volumes.SlotOf(slot), Volume: volume}}))
}

// RemoveVolume deletes a volume on all nodes.
func (a Advisor) RemoveVolume(volume string) *skepv1.Remedy {
	return a.first("delete the data", "", steps{{Action: skepv1.RemedyStep_REMOVE_VOLUME, Volume: volume}})
}

// RemoveService removes the service of a slot.
func (a Advisor) RemoveService(goal string, slot volumes.Slot) *skepv1.Remedy {
	return a.first(goal, "", steps{onSlot(skepv1.RemedyStep_REMOVE_SERVICE, slot)})
}

// UseDirectory takes a slot to the node that has the data of its bind mount. host is that node's name.
func (a Advisor) UseDirectory(slot volumes.Slot, nodeID, host string) *skepv1.Remedy {
	const goal = "use that data"
	if a.s.Node(nodeID) == nil {
		return a.Rejoin(goal, host)
	}
	spec, ready := volumes.Service(a.s, slot).GetSpec(), a.readying(nodeID)
	if !volumes.Eligible(a.s, slot, nodeID) {
		ready = append(ready, a.onNode(skepv1.RemedyStep_ALLOW_NODE, slot, nodeID))
	}
	assign := a.onNode(skepv1.RemedyStep_ASSIGN, slot, nodeID)
	scale := func(replicas uint64) *step {
		return &step{Action: skepv1.RemedyStep_SCALE, Slot: volumes.SlotOf(slot), Replicas: replicas}
	}
	withVolumes := steps{scale(0), a.onNode(skepv1.RemedyStep_COPY_VOLUMES, slot, nodeID), assign, scale(spec.GetReplicated().GetReplicas())}
	sequences := []steps{{assign}, withVolumes, {a.onNode(skepv1.RemedyStep_REQUIRE_NODE, slot, nodeID)}}
	if !volumes.Tracked(spec) { // an assignment does not keep it there
		sequences = sequences[2:]
	}
	return a.first(goal, "", product([]steps{ready}, sequences)...)
}
