package transfers

import (
	"cmp"
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// New returns a transfer for a slot, from the node that its record names. The caller adds the volumes of a restore or a
// revert, calls Gather and chooses the target.
func New(s *store.Snapshot, kind skepv1.VolumeTransfer_Kind, slot volumes.Slot) (*skepv1.VolumeTransfer, error) {
	c, name := volumes.Find(s, slot.GetService(), slot.GetSlot()).GetCurrent(), volumes.SlotName(slot)
	t := &skepv1.VolumeTransfer{Kind: kind, Slots: []*skepv1.Slot{volumes.SlotOf(slot)}, FromNodeId: c.GetNodeId(), From: c.GetHostname()}
	from := s.Node(c.GetNodeId())
	down := from.GetStatus().GetState() == api.NodeStatus_DOWN
	switch {
	case kind == skepv1.VolumeTransfer_MOVE && c == nil:
		return t, model.Errorf(model.Precondition, "%s was released, and has no data to move", name)
	case kind == skepv1.VolumeTransfer_MOVE && (from == nil || down):
		return t, model.Errorf(model.Precondition, "the data of %s is on node %s, which is down or not in the swarm: "+
			"bring it back, or%s", name, c.GetHostname(), recoveryAdvice(s, slot))
	case from == nil:
		t.FromLost = c != nil
		return t, nil
	case down:
		t.FromLost = true
		return t, nil
	}
	return t, CheckNode(from)
}

// CheckStart returns why a complete transfer may not begin.
func CheckStart(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	for _, slot := range t.GetSlots() {
		if err := CheckIdle(s, slot); err != nil {
			return err
		}
		if why := volumes.Doubt(s, slot); why != "" && Relocates(t) { // it would make that copy the current one
			return model.Errorf(model.Precondition, "%s", why)
		}
		if t.GetFromLost() && !IsFailover(t) && MayRunOn(s.Whole(), slot, t.GetFromNodeId()) {
			return model.Errorf(model.Precondition, "node %s is down, and %s may still run there: bring the node back, "+
				"or make sure that it is off and run `skep nodes rm %[1]s`", t.GetFrom(), volumes.SlotName(slot))
		}
	}
	if why := Check(s, t); why != "" {
		return model.Errorf(model.Precondition, "%s", why)
	}
	return checkDirectoriesIdle(s, t)
}

// CheckIdle returns an error while a transfer or a backup holds a slot, or is going to.
func CheckIdle(s *store.Snapshot, slot volumes.Slot) error {
	if other := Active(s, slot); other != nil {
		return model.Errorf(model.Precondition, "the %s is in progress: wait for it, or run `skep volume cancel %s`",
			Title(other), volumes.SlotName(slot))
	}
	if record := Record(s.Whole(), slot); record.GetHeld() != "" && record.GetCurrent() != nil {
		return model.Errorf(model.Precondition, "%s is %s: try again afterwards", volumes.SlotName(slot), record.GetHeld())
	}
	return nil
}

// MayRunOn reports whether a slot has a task on a down node that is not known to have stopped.
func MayRunOn(s *store.Snapshot, slot volumes.Slot, nodeID string) bool {
	n := s.Node(nodeID)
	return n != nil && slices.ContainsFunc(volumes.Tasks(s, slot), func(t *api.Task) bool {
		fenced := volumespec.FencedTask(t) && nodespec.LeasesExpired(n)
		return t.GetNodeId() == nodeID && !fenced && (model.HoldsResources(t) || t.GetStatus().GetState() == api.TaskState_ORPHANED)
	})
}

// Begin stores a new transfer, in place of the failed ones of its slots. Slots without a usable copy are held at once, so
// that they do not start on an empty one.
func Begin(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	if err := cmp.Or(CheckStart(tx.Snapshot(), t), checkFailover(tx.Snapshot().Whole(), t)); err != nil {
		return err
	}
	if err := replaceFailed(tx, t); err != nil {
		return err
	}
	if !HasSource(t) {
		if err := hold(tx, random, t); err != nil {
			return err
		}
	}
	if !t.GetReplace() && !t.GetInPlace() { // its directories are empty, and must stay so
		if err := holdPlaces(tx, random, t); err != nil {
			return err
		}
	}
	return Put(tx, random, t)
}

// Refuse records why the move of a drain could not begin, unless that is recorded already.
func Refuse(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer, why string) error {
	if last := Last(List(tx.Snapshot()), t.GetSlots()[0]); last != nil && (!Ended(last) || last.GetDrain() && last.GetError() == why) {
		return nil
	}
	t.Step, t.Error, t.Slots, t.EndedAt = skepv1.VolumeTransfer_FAILED, why, t.GetSlots()[:1], timestamppb.New(tx.Now())
	if err := replaceFailed(tx, t); err != nil {
		return err
	}
	return Put(tx, random, t)
}

// replaceFailed removes the failures that a new transfer outdates, and dates it after all others whatever the clock says.
func replaceFailed(tx *store.Tx, t *skepv1.VolumeTransfer) error {
	started := tx.Now()
	for _, other := range List(tx.Snapshot()) {
		if at := other.GetStartedAt().AsTime(); !at.Before(started) {
			started = at.Add(1)
		}
		isOver := other.GetStep() == skepv1.VolumeTransfer_FAILED && !other.GetCleanup() && !isNeededByStack(tx.Snapshot(), other, tx.Now())
		if len(t.GetSlots()) > 0 && Involves(other, t.GetSlots()[0]) && isOver {
			if err := Remove(tx, other); err != nil {
				return err
			}
		}
	}
	t.StartedAt = timestamppb.New(started)
	return nil
}

// CheckAssignment returns why a user may not simply declare that the data of a slot is on a node.
func CheckAssignment(s *store.Snapshot, record *skepv1.SlotVolumes, n *api.Node) error {
	if err := CheckIdle(s, record); err != nil {
		return err
	}
	if len(volumes.FailBackVolumes(s, record, n.GetId())) > 0 { // they have returned there since any earlier move
		return nil
	}
	isOnNode := func(name string) bool { return volumes.HasDataOn(s, name, n.GetId()) } // as after a restore on that node
	for _, t := range List(s.Whole()) {
		isHidden := Retains(s, t) && t.GetFromNodeId() == n.GetId() && !slices.ContainsFunc(Names(t), isOnNode)
		if isHidden && Involves(t, record) && record.GetCurrent().GetNodeId() != n.GetId() {
			return model.Errorf(model.Precondition, "the %s has hidden the copy on node %s, so a task would start empty there: "+
				"return to it with `skep volume revert %s`", Title(t), t.GetFrom(), volumes.SlotName(record))
		}
	}
	return nil
}

// CheckRelease returns why a user may not give up the data of a slot now.
func CheckRelease(s *store.Snapshot, record *skepv1.SlotVolumes) error {
	if t := Active(s, record); t.GetStep() == skepv1.VolumeTransfer_UNDOING {
		return model.Errorf(model.Precondition, "the %s is %s: bring that node back, or remove it with `skep nodes rm %s`",
			Title(t), State(t), t.GetFrom())
	}
	return CheckIdle(s, record)
}

// CheckEnded returns an error while a node may still work on a transfer of a volume.
func CheckEnded(s *store.Snapshot, volume string) error {
	for _, t := range List(s.Whole()) {
		if slices.Contains(Names(t), volume) && (!Ended(t) || t.GetCleanup()) {
			return model.Errorf(model.Precondition, "the %s has not ended on all nodes: try again afterwards", Title(t))
		}
	}
	return nil
}
