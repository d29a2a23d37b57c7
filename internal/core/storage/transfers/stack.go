package transfers

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has what the transfers of a stack add. Its data may be on several nodes, so a request starts one transfer for
// each set of slots that share some: the parts of a group.
//
// The parts of a move are independent. Those of a restore or a revert take their steps together: none stops a task until
// all have their new copy, and none installs that until all tasks have stopped. A hold keeps the services from starting
// until all are done. It outlasts a failure that leaves only some of the data replaced.

// isJoint reports whether a transfer takes its steps together with others.
func isJoint(t *skepv1.VolumeTransfer) bool {
	return t.GetGroup() != nil && t.GetKind() != skepv1.VolumeTransfer_MOVE
}

// OfStack returns the parts of all groups of a stack, oldest first.
func OfStack(s *store.Snapshot, stack string) []*skepv1.VolumeTransfer {
	return slices.DeleteFunc(List(s), func(t *skepv1.VolumeTransfer) bool {
		return t.GetGroup() == nil || !stackname.Same(t.GetGroup().GetStack(), stack)
	})
}

// parts returns the stored transfers of a part's group.
func parts(s *store.Snapshot, t *skepv1.VolumeTransfer) []*skepv1.VolumeTransfer {
	return slices.DeleteFunc(List(s.Whole()), func(o *skepv1.VolumeTransfer) bool { return o.GetGroup().GetId() != t.GetGroup().GetId() })
}

// CheckStackIdle returns an error while a group of a stack is in progress.
func CheckStackIdle(s *store.Snapshot, stack string) error {
	for _, t := range OfStack(s.Whole(), stack) {
		switch {
		case Proceeding(t):
			return model.Errorf(model.Precondition, "the %s is in progress: wait for it, or run `skep volume cancel %s`", StackTitle(t), stack)
		case !Ended(t):
			return model.Errorf(model.Precondition, "the %s is %s. If that node is down, bring it back, or remove it with `skep nodes rm %s`",
				StackTitle(t), State(t), t.GetFrom())
		}
	}
	return nil
}

// BeginGroup stores new transfers as one group. Their field Group names the stack, and for a revert what that takes back.
func BeginGroup(tx *store.Tx, random io.Reader, list []*skepv1.VolumeTransfer) error {
	stack := list[0].GetGroup().GetStack()
	id, err := model.NewID(random) // it names the stack's hold, so it must not be that of a part, which may have a hold too
	err = cmp.Or(err, CheckStackIdle(tx.Snapshot(), stack))
	if err != nil {
		return err
	}
	firstID := cmp.Or(list[0].GetGroup().GetFirstId(), id)
	if h := holds.OfStack(tx.Snapshot(), stack); h != nil && isJoint(list[0]) {
		firstID = h.GetId()
	}
	for _, t := range list {
		t.Group.Id, t.Group.FirstId, t.Group.Parts = id, firstID, uint32(len(list))
		if err := Begin(tx, random, t); err != nil {
			return err
		}
	}
	return nil
}

// AwaitsParts reports whether a transfer may have to wait for others at the end of its step. It must be marked as ready
// then.
func AwaitsParts(t *skepv1.VolumeTransfer) bool {
	return isJoint(t) && t.GetStep() < skepv1.VolumeTransfer_INSTALLING
}

// AwaitedPart returns why a transfer must not take its next step before another part does, or "".
func AwaitedPart(s *store.Snapshot, t *skepv1.VolumeTransfer) string {
	if !AwaitsParts(t) {
		return ""
	}
	// What cannot be reverted comes last, so that a failure of the rest leaves it untouched.
	isLast := t.GetStep() == skepv1.VolumeTransfer_STOPPING && len(Overwritten(t)) > 0
	for _, other := range parts(s, t) {
		isBehind := other.GetStep() < t.GetStep() || other.GetStep() == t.GetStep() && !other.GetGroup().GetReady()
		goesFirst := isLast && len(Overwritten(other)) == 0 && Proceeding(other)
		if other.GetId() != t.GetId() && (isBehind || goesFirst) {
			return "waiting for the " + Title(other)
		}
	}
	return ""
}

// holdStack keeps the services of all parts of a group from starting. Each part stops its own tasks.
func holdStack(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	if !isJoint(t) {
		return nil
	}
	s, group := tx.Snapshot().Whole(), t.GetGroup()
	h := cmp.Or(holds.OfStack(s, group.GetStack()), &skepv1.RestoreHold{Owner: Owner(t), Id: group.GetFirstId(), Stack: group.GetStack()})
	for _, part := range parts(s, t) {
		for _, slot := range slices.Concat(part.GetSlots(), followers(s, part)) {
			if stackname.Contains(group.GetStack(), slot.GetService()) {
				h.Services = append(h.Services, slot.GetService())
			}
		}
	}
	h.Services, h.Text = slices.Compact(slices.Sorted(slices.Values(h.GetServices()))), volumespec.TransferHold+StackTitle(t)
	return holds.Put(tx, random, h)
}

// failParts gives up the other parts of a failed transfer that have not begun to install their copy.
func failParts(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	if !isJoint(t) {
		return nil
	}
	why := Canceled
	if !t.GetCanceled() {
		why = "the " + Title(t) + " has failed: " + t.GetError()
	}
	for _, other := range parts(tx.Snapshot(), t) {
		if other.GetStep() >= skepv1.VolumeTransfer_INSTALLING {
			continue
		}
		if err := fail(tx, random, other, why); err != nil {
			return err
		}
	}
	return nil
}

// settleStack updates the hold of a group, one of whose parts has just been stored as done or failed. A part that
// still waits for its node to unlock the old copy holds its own slots.
func settleStack(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	h := holds.OfStack(tx.Snapshot(), t.GetGroup().GetStack())
	if !isJoint(t) || h == nil {
		return nil
	}
	h.Partial = h.GetPartial() || HasReplaced(t)
	done, isOver := uint32(0), true
	for _, part := range parts(tx.Snapshot(), t) { // the record of a failure may be gone
		if part.GetStep() == skepv1.VolumeTransfer_DONE {
			done++
		}
		isOver = isOver && !Proceeding(part)
	}
	switch {
	case done == t.GetGroup().GetParts(), isOver && !h.GetPartial():
		return holds.Remove(tx, h.GetOwner(), h.GetId())
	case isOver:
		h.Text = incompleteText(t)
	}
	return holds.Put(tx, random, h)
}

// abandonStack updates the hold of a group whose transfers are forgotten.
func abandonStack(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	h := holds.OfStack(tx.Snapshot(), t.GetGroup().GetStack())
	if !isJoint(t) || Ended(t) || h == nil {
		return nil
	}
	h.Partial, h.Text = true, incompleteText(t) // its nodes may have gone on after the state was saved
	return holds.Put(tx, random, h)
}

// isNeededByStack reports whether the revert of a stack still needs the record of a part that has ended: that of a
// failure while the stack is held, and an old copy for as long as another part keeps its own.
func isNeededByStack(s *store.Snapshot, t *skepv1.VolumeTransfer, clock time.Time) bool {
	if !isJoint(t) || !HasReplaced(t) {
		return false
	}
	keepsCopy := func(o *skepv1.VolumeTransfer) bool {
		isSibling := o.GetGroup().GetFirstId() == t.GetGroup().GetFirstId() && o.GetKind() == t.GetKind()
		isDue := o.GetRanAt() != nil && clock.Sub(o.GetRanAt().AsTime()) >= KeepOld && serving(s, o)
		return isSibling && o.GetStep() == skepv1.VolumeTransfer_DONE && !isDue
	}
	stack := t.GetGroup().GetStack()
	return holds.OfStack(s, stack).GetId() == t.GetGroup().GetFirstId() || slices.ContainsFunc(OfStack(s, stack), keepsCopy)
}

// HasReplaced reports whether a transfer that has ended has changed data.
func HasReplaced(t *skepv1.VolumeTransfer) bool {
	return t.GetStep() == skepv1.VolumeTransfer_DONE || t.GetPartial()
}

// StackTitle describes the group of a part, as in "restore of stack shop".
func StackTitle(t *skepv1.VolumeTransfer) string {
	return strings.ToLower(t.GetKind().String()) + " of stack " + t.GetGroup().GetStack()
}

// StackAdvice says how to go on after the group of a part has replaced only some of the data.
func StackAdvice(t *skepv1.VolumeTransfer) string {
	if t.GetKind() == skepv1.VolumeTransfer_REVERT {
		return fmt.Sprintf("complete it with `skep volume revert %s`", t.GetGroup().GetStack())
	}
	return fmt.Sprintf("repeat the restore, or take it back with `skep volume revert %s`", t.GetGroup().GetStack())
}

func incompleteText(t *skepv1.VolumeTransfer) string {
	return volumespec.TransferHold + StackTitle(t) + ", which is incomplete: " + StackAdvice(t)
}

// StackRevert is what is left to take back of the last move or restore of a stack.
type StackRevert struct {
	// FirstID identifies that move or restore; it is "" if there is none.
	FirstID string
	// Earlier are the transfers to whose old copies the stack returns.
	Earlier []*skepv1.VolumeTransfer
	// Irreversible are the volumes and directories that were replaced, and have no old copy.
	Irreversible []string
}

// RevertOfStack returns the revert of a stack. If a restore was repeated to complete it, that leads to the data from
// before the first attempt.
func RevertOfStack(s *store.Snapshot, stack string) (r StackRevert) {
	all, list := List(s), OfStack(s, stack)
	for _, t := range list {
		if HasReplaced(t) {
			r.FirstID = t.GetGroup().GetFirstId()
		}
	}
	r.FirstID = cmp.Or(holds.OfStack(s, stack).GetId(), r.FirstID)
	for _, t := range list {
		sharesSlot := func(o *skepv1.VolumeTransfer) bool {
			return slices.ContainsFunc(t.GetSlots(), func(slot *skepv1.Slot) bool { return Involves(o, slot) })
		}
		takesItBack := func(o *skepv1.VolumeTransfer) bool {
			isLater := o.GetStartedAt().AsTime().After(t.GetStartedAt().AsTime())
			return isLater && o.GetKind() == skepv1.VolumeTransfer_REVERT && o.GetStep() == skepv1.VolumeTransfer_DONE && sharesSlot(o)
		}
		isMeant := t.GetGroup().GetFirstId() == r.FirstID && t.GetKind() != skepv1.VolumeTransfer_REVERT && HasReplaced(t)
		if !isMeant || slices.ContainsFunc(all, takesItBack) {
			continue
		}
		if Retains(s, t) && !slices.ContainsFunc(r.Earlier, sharesSlot) {
			r.Earlier = append(r.Earlier, t)
		}
		replaced := slices.Concat(Names(t), Paths(t))
		if t.GetPartial() {
			replaced = Overwritten(t)
		}
		for _, place := range replaced {
			returns := func(o *skepv1.VolumeTransfer) bool { return sharesSlot(o) && slices.Contains(Names(o), place) }
			if !slices.ContainsFunc(r.Earlier, returns) && !slices.Contains(r.Irreversible, place) {
				r.Irreversible = append(r.Irreversible, place)
			}
		}
	}
	return r
}
