package transfers

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// IsFailover reports whether the new copy of a transfer is a standby.
func IsFailover(t *skepv1.VolumeTransfer) bool { return t.GetKind() == skepv1.VolumeTransfer_FAILOVER }

// FailoverOf returns a failover that has only its first slot and the node of that slot's data.
func FailoverOf(record *skepv1.SlotVolumes) *skepv1.VolumeTransfer {
	return &skepv1.VolumeTransfer{
		Kind: skepv1.VolumeTransfer_FAILOVER, Slots: []*skepv1.Slot{volumes.SlotOf(record)},
		FromNodeId: record.GetCurrent().GetNodeId(), From: record.GetCurrent().GetHostname(),
	}
}

// NewFailover returns a transfer to the newest standby copy of a slot's volumes. After an error, it has at least the
// slots that the error may name.
func NewFailover(s *store.Snapshot, slot volumes.Slot) (*skepv1.VolumeTransfer, error) {
	t := FailoverOf(Record(s, slot))
	t.Slots, t.FromLost = []*skepv1.Slot{volumes.SlotOf(slot)}, true // the slot may have no record
	if err := Gather(s, t); err != nil {
		return t, err
	}
	if SourceUsable(s.Whole(), t) {
		if last := lastFailover(s, slot); last != nil {
			return t, model.Errorf(model.Precondition, "the %s is done already, and that node is not down", Title(last))
		}
		return t, model.Errorf(model.Precondition, "node %s has the data of %s and is not down, so a failover would lose writes needlessly: "+
			"use `skep volume move %[2]s`, or try again when `skep nodes` shows the node as down", t.GetFrom(), volumes.SlotName(slot))
	}
	b := NewestStandby(s, t)
	if b == nil {
		return t, noStandby(s, t)
	}
	t.ToNodeId, t.To = b.GetNodeId(), b.GetNode()
	t.Standby = &skepv1.StandbyLocator{Id: b.GetId(), Time: b.GetSeal().GetTime()}
	return t, nil
}

// lastFailover returns the failover that has brought a slot's data to its node, while that is on record; otherwise nil.
func lastFailover(s *store.Snapshot, slot volumes.Slot) *skepv1.VolumeTransfer {
	t := Last(List(s), slot)
	if !IsFailover(t) || t.GetStep() != skepv1.VolumeTransfer_DONE || t.GetToNodeId() != Record(s, slot).GetCurrent().GetNodeId() {
		return nil
	}
	return t
}

// recoveryAdvice says how to replace the data of a slot whose node is lost. It follows the word "or".
func recoveryAdvice(s *store.Snapshot, slot volumes.Slot) string {
	if t, err := NewFailover(s, slot); err == nil {
		return ", to use its standby copy, " + FailoverCommand(s, t)
	}
	return ", if it has a backup, run `skep volume restore " + volumes.SlotName(slot) + "`"
}

// noStandby returns the error for a failover whose volumes have no complete copy.
func noStandby(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	name := volumes.SlotName(t.GetSlots()[0])
	for _, b := range Standbys(s) {
		if missing := Unsealed(b.GetSeal(), t); len(missing) > 0 && len(missing) < len(t.GetVolumes()) {
			return model.Errorf(model.Precondition, "the standby copy of %s on node %s was made before volume %s came into use: "+
				"deploy without that volume, and fail over then", name, b.GetNode(), strings.Join(missing, ", "))
		}
	}
	return model.Errorf(model.NotFound, "%s has no standby copy of its data on a node of the swarm: bring its node back, or, if it has "+
		"a backup, run `skep volume restore %[1]s`", name)
}

// SourceUsable reports whether the node of a transfer's old copy is not down, and has not lost any of the volumes.
func SourceUsable(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	from := s.Node(t.GetFromNodeId())
	isLost := func(slot *skepv1.Slot) bool { return Record(s, slot).GetCurrent().GetLost() }
	return from != nil && from.GetStatus().GetState() != api.NodeStatus_DOWN && !slices.ContainsFunc(t.GetSlots(), isLost)
}

// stillRuns reports whether a failover must wait for a task on the node of the old copy.
func stillRuns(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	if t.GetNodeIsOff() && !model.NodeReady(s.Node(t.GetFromNodeId())) {
		return false
	}
	return slices.ContainsFunc(writers(s, t), func(slot *skepv1.Slot) bool { return MayRunOn(s, slot, t.GetFromNodeId()) })
}

// writers returns the slots of a transfer that have written to its old copy.
func writers(s *store.Snapshot, t *skepv1.VolumeTransfer) []*skepv1.Slot {
	return slices.DeleteFunc(slices.Clone(t.GetSlots()), func(slot *skepv1.Slot) bool {
		return !volumes.HasWritten(s, slot, t.GetFromNodeId())
	})
}

// NeedsConfirmation reports whether only a user can know that nothing writes to the old copy of a failover. A missing
// node or task is no evidence: their records can be removed while the containers run.
func NeedsConfirmation(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	s = s.Whole()
	from := s.Node(t.GetFromNodeId())
	if model.NodeReady(from) { // it reports when its tasks have stopped
		return false
	}
	isUnfenced := func(slot *skepv1.Slot) bool {
		hasFencedTask := slices.ContainsFunc(volumes.Tasks(s, slot), func(task *api.Task) bool {
			return task.GetNodeId() == from.GetId() && volumespec.FencedTask(task)
		})
		return !hasFencedTask || MayRunOn(s, slot, from.GetId())
	}
	return !nodespec.LeasesExpired(from) || slices.ContainsFunc(writers(s, t), isUnfenced)
}

// FailoverCommand returns how to start a failover. It begins with a verb.
func FailoverCommand(s *store.Snapshot, t *skepv1.VolumeTransfer) string {
	command := "skep volume failover " + volumes.SlotName(t.GetSlots()[0])
	if NeedsConfirmation(s, t) {
		return "make sure that node " + t.GetFrom() + " is powered off, then run `" + command + " --node-is-off`"
	}
	return "run `" + command + "`"
}

// checkFailover returns why a transfer may not use its standby, and nil if it has none.
func checkFailover(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	switch {
	case UsesStandby(t) && StandbyInUse(s, t.GetStandby().GetId()):
		return model.Errorf(model.Precondition, "node %s is still undoing an earlier failover: try again", t.GetTo())
	case !IsFailover(t):
		return nil
	case NeedsConfirmation(s, t) && !t.GetNodeIsOff():
		return model.Errorf(model.Precondition, "%s may still run on node %s, and accept writes that would be lost: %s",
			volumes.SlotName(t.GetSlots()[0]), t.GetFrom(), FailoverCommand(s, t))
	case NewestStandby(s, t).GetId() != t.GetStandby().GetId():
		return model.Errorf(model.Precondition, "the standby copy has changed meanwhile: try again")
	default:
		return nil
	}
}
