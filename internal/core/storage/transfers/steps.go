package transfers

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Canceled is the error of a transfer that a user has canceled.
const Canceled = "canceled"

// Check returns why a transfer in progress can no longer succeed, or "".
func Check(s *store.Snapshot, t *skepv1.VolumeTransfer) string {
	s = s.Whole()
	from, to := s.Node(t.GetFromNodeId()), s.Node(t.GetToNodeId())
	switch {
	case to == nil:
		return "node " + t.GetTo() + " was removed"
	case IsFailover(t) && SourceUsable(s, t):
		return "node " + t.GetFrom() + " is back, with newer data"
	case t.GetStep() == skepv1.VolumeTransfer_INSTALLING: // the copy is verified, and needs its source no more
		return ""
	case HasSource(t) && from == nil:
		return "node " + t.GetFrom() + " was removed"
	case t.GetDrain() && t.GetStep() == skepv1.VolumeTransfer_COPYING && !isStillDue(s, from, t):
		return Canceled
	case len(t.GetSlots()) > 0 && from != to && to.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE:
		return "node " + t.GetTo() + " is drained or paused"
	case len(t.GetSlots()) > 0 && from != to && HasSource(t) && nodespec.CannotStart(to): // the tasks would stop for nothing
		return "node " + t.GetTo() + " cannot start tasks: " + nodespec.StartFault(to)
	}
	for _, slot := range t.GetSlots() {
		c := volumes.Find(s, slot.GetService(), slot.GetSlot()).GetCurrent()
		// A slot without volumes follows a new node with the name of the lost one, before its directories are restored there.
		needsNoSource := c == nil || len(c.GetVolumes()) == 0 && c.GetNodeId() == t.GetToNodeId()
		if c.GetNodeId() != t.GetFromNodeId() && (!needsNoSource || !t.GetFromLost()) {
			return "the data of " + volumes.SlotName(slot) + " was released, or is on another node now"
		}
	}
	if !HasSource(t) {
		return ""
	}
	now := proto.CloneOf(t)
	if err := Gather(s, now); err != nil {
		return err.Error()
	}
	if len(now.GetVolumes()) != len(t.GetVolumes()) {
		return "another volume has come into use meanwhile: try again"
	}
	return ""
}

// Obstacle returns why the tasks of a transfer must not stop yet, or "".
func Obstacle(s *store.Snapshot, t *skepv1.VolumeTransfer) string {
	if IsFailover(t) && stillRuns(s, t) {
		return "waiting for the tasks on node " + t.GetFrom() + " to stop"
	}
	for _, task := range DirectoryUsers(s, t) {
		if model.IsJob(s.Service(task.GetServiceId()).GetSpec()) {
			return "waiting for the job " + task.GetServiceAnnotations().GetName() + " to end"
		}
	}
	if !HasSource(t) {
		return ""
	}
	for task := range s.TasksByNode(t.GetFromNodeId()) {
		if model.HoldsResources(task) && model.IsJob(s.Service(task.GetServiceId()).GetSpec()) &&
			slices.ContainsFunc(expand(task, s.Node(t.GetFromNodeId())), func(m *api.Mount) bool {
				return m.GetType() == api.Mount_VOLUME && slices.Contains(Names(t), m.GetSource())
			}) {
			return "waiting for the job " + task.GetServiceAnnotations().GetName() + " to end"
		}
	}
	for _, slot := range t.GetSlots() {
		service := volumes.Service(s, slot)
		least, left, stops := workload.MinReady(service.GetSpec().GetAnnotations()), 0, false
		if least == 0 || t.GetKind() != skepv1.VolumeTransfer_MOVE {
			continue
		}
		for task := range s.TasksByService(service.GetId()) {
			switch {
			case !workload.Routable(task):
			case Involves(t, &skepv1.Slot{Service: slot.GetService(), Slot: task.GetSlot()}):
				stops = true
			case s.Node(task.GetNodeId()).GetStatus().GetState() == api.NodeStatus_READY:
				left++
			}
		}
		if stops && left < least {
			return fmt.Sprintf("%s=%d keeps %s running: stopping it would leave too few ready tasks", workload.MinReadyLabel, least,
				volumes.SlotName(slot))
		}
	}
	return ""
}

// ErrChanged is returned for a step of a transfer that is no longer where its caller saw it, or must wait.
var ErrChanged = &model.Error{Kind: model.Conflict, Text: "the transfer has changed"}

// Advance takes a transfer from the step of seen to the next. The caller has done the nodes' part of that step.
func Advance(tx *store.Tx, random io.Reader, seen *skepv1.VolumeTransfer) error {
	s := tx.Snapshot()
	t := Reload(s, seen)
	canProceed := Proceeding(t) && t.GetStep() == seen.GetStep() && Check(s, t) == "" && AwaitedPart(s, t) == ""
	if !canProceed || t.GetStep() == skepv1.VolumeTransfer_COPYING && Obstacle(s, t) != "" {
		return ErrChanged
	}
	if t.GetGroup() != nil {
		t.Group.Ready = false
	}
	var err error
	switch t.Step++; t.GetStep() { //nolint:exhaustive // the other steps change nothing else
	case skepv1.VolumeTransfer_STOPPING:
		if HasSource(t) { // services that have started on the volumes meanwhile take part
			err = Gather(s, t)
		}
		err = cmp.Or(err, hold(tx, random, t), holdPlaces(tx, random, t), holdStack(tx, random, t))
	case skepv1.VolumeTransfer_INSTALLING:
		err = holdPlaces(tx, random, t)
	case skepv1.VolumeTransfer_DONE:
		err = commit(tx, random, t)
	}
	if err == nil {
		err = Put(tx, random, t)
	}
	if err != nil || !Ended(t) {
		return err
	}
	return settleStack(tx, random, t)
}

func hold(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	for i, slot := range t.GetSlots() {
		if Record(tx.Snapshot().Whole(), slot) == nil && (i > 0 || len(t.GetVolumes()) == 0) { // it has only directories
			continue
		}
		if err := volumes.Hold(tx, random, slot, &skepv1.VolumeHold{Text: volumespec.TransferHold + Title(t)}, Names(t)...); err != nil {
			return err
		}
	}
	return nil
}

// commit is the one write that makes the new copy the truth.
func commit(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	if err := volumes.Switch(tx, random, t); err != nil {
		return err
	}
	for _, slot := range t.GetSlots() {
		if err := importpin.ReplaceLost(tx, volumes.Service(tx.Snapshot().Whole(), slot), t.GetToNodeId()); err != nil {
			return err
		}
	}
	if err := releasePlaces(tx, random, t); err != nil {
		return err
	}
	if err := cmp.Or(updateStandbys(tx, random, t), recoveries.MarkRestored(tx, random, t, slices.Concat(Names(t), Paths(t)))); err != nil {
		return err
	}
	if err := deployments.NoteRestore(tx, random, t); err != nil {
		return err
	}
	if at := dataTime(tx.Snapshot(), t); at != nil {
		if err := reruns.NoteTransfer(tx, random, t, at.AsTime()); err != nil {
			return err
		}
	}
	t.EndedAt, t.Cleanup = timestamppb.New(tx.Now()), HasSource(t) && t.GetFromNodeId() != t.GetToNodeId()
	for _, other := range List(tx.Snapshot()) {
		if other.GetId() == t.GetReverts() { // its copy is in use again
			return Remove(tx, other)
		}
	}
	return nil
}

// lastCopy reports whether a transfer has verified its new copy, and the old one may be gone with its node.
func lastCopy(s *store.Snapshot, t *skepv1.VolumeTransfer) bool {
	return t.GetStep() == skepv1.VolumeTransfer_INSTALLING && HasSource(t) && !model.NodeReady(s.Node(t.GetFromNodeId())) &&
		s.Node(t.GetToNodeId()) != nil
}

// Fail gives a transfer up, unless it has switched or failed already. It refuses if that could delete the last copy.
// The other parts of a stack's restore or revert fail with it.
func Fail(tx *store.Tx, random io.Reader, seen *skepv1.VolumeTransfer, why string) error {
	if !Proceeding(Reload(tx.Snapshot(), seen)) {
		return nil
	}
	if err := fail(tx, random, seen, why); err != nil {
		return err
	}
	return failParts(tx, random, Reload(tx.Snapshot(), seen))
}

func fail(tx *store.Tx, random io.Reader, seen *skepv1.VolumeTransfer, why string) error {
	t := Reload(tx.Snapshot(), seen)
	if !Proceeding(t) {
		return nil
	}
	if lastCopy(tx.Snapshot(), t) {
		return model.Errorf(model.Precondition, "the %s cannot be given up (%s): node %s is down or removed, so the copy on %s may be "+
			"the last one. The transfer ends when %[4]s has installed it", Title(t), why, t.GetFrom(), t.GetTo())
	}
	locked := t.GetStep() > skepv1.VolumeTransfer_COPYING && HasSource(t)
	// A verified copy is deleted only if Undone finds its source still in the swarm.
	t.Cleanup = t.GetStep() != skepv1.VolumeTransfer_INSTALLING || !HasSource(t)
	t.Partial = t.GetStep() == skepv1.VolumeTransfer_INSTALLING && len(Overwritten(t)) > 0
	t.Step, t.Error, t.Canceled = skepv1.VolumeTransfer_UNDOING, shortError(why), why == Canceled
	if err := Put(tx, random, t); err != nil {
		return err
	}
	if err := settleStack(tx, random, t); err != nil || locked {
		return err
	}
	return Undone(tx, random, t)
}

// Cancel gives up a transfer at a user's request.
func Cancel(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	s := tx.Snapshot()
	if !t.GetDrain() {
		return Fail(tx, random, t, Canceled)
	}
	record := Record(s, t.GetSlots()[0])
	switch {
	case !Leaving(s, record):
		return Fail(tx, random, t, Canceled)
	case s.Node(record.GetCurrent().GetNodeId()).GetSpec().GetAvailability() == api.NodeSpec_DRAIN:
		return model.Errorf(model.Precondition, "the drain of node %s would start the move again: "+
			"cancel it with `skep drain %[1]s --undo`", t.GetFrom())
	}
	return model.Errorf(model.Precondition, "node %s no longer meets the service's constraints, which would start the move again: "+
		"restore its labels with `skep nodes set`, or change the constraints", t.GetFrom())
}

// maxError bounds the error of a transfer, which may come from a node.
const maxError = 1000

func shortError(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxError)], "") }

// Undone ends a failed transfer whose old copy is not locked, and lets its slots start again.
func Undone(tx *store.Tx, random io.Reader, seen *skepv1.VolumeTransfer) error {
	t := Reload(tx.Snapshot(), seen)
	if t.GetStep() != skepv1.VolumeTransfer_UNDOING {
		return nil
	}
	for _, slot := range t.GetSlots() {
		if err := volumes.Unhold(tx, random, slot); err != nil {
			return err
		}
	}
	if err := abandonPlaces(tx, random, t); err != nil {
		return err
	}
	t.Step, t.EndedAt = skepv1.VolumeTransfer_FAILED, timestamppb.New(tx.Now())
	t.Cleanup = t.GetCleanup() || tx.Snapshot().Node(t.GetFromNodeId()) != nil
	return Put(tx, random, t)
}

// Forget removes the transfers and the holds from a state that is restored from a backup. The nodes may be far ahead of
// it, so their locks stay until a user chooses a copy.
func Forget(tx *store.Tx, random io.Reader) error {
	for _, t := range List(tx.Snapshot()) {
		if err := cmp.Or(abandonPlaces(tx, random, t), abandonStack(tx, random, t), Remove(tx, t)); err != nil {
			return err
		}
	}
	for _, record := range volumes.List(tx.Snapshot(), "") {
		if record.GetHeld() != "" {
			if err := volumes.Unhold(tx, random, record); err != nil {
				return err
			}
		}
	}
	return nil
}

// dataTime returns the time of the data that a transfer brings back, or nil if that is current.
func dataTime(s *store.Snapshot, t *skepv1.VolumeTransfer) *timestamppb.Timestamp {
	for _, other := range List(s) {
		if other.GetId() == t.GetReverts() {
			return other.GetEndedAt()
		}
	}
	return cmp.Or(t.GetBackup().GetTime(), t.GetStandby().GetTime())
}
