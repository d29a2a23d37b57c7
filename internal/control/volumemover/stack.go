package volumemover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backup/stackdata"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file starts the transfers of a whole stack.

// ReadStack is Read for a request that changes the data of a stack.
func (m *Mover) ReadStack(ctx context.Context, stack string) (*store.Snapshot, error) {
	s, err := m.Read(ctx)
	if err != nil {
		return nil, err
	}
	if !stackname.Valid(stack) {
		return nil, model.Errorf(model.Invalid, "%.64q is not the name of a stack: `skep ls` lists them", stack)
	}
	return s, cmp.Or(scope.CheckStack(ctx, s.Whole(), stack), transfers.CheckStackIdle(s, stack))
}

// StartGroup is like Start for the transfers of a stack, which begin all or not at all. firstID is that of the group that
// they revert, or "".
func (m *Mover) StartGroup(
	ctx context.Context, s *store.Snapshot, stack, firstID string, list []*skepv1.VolumeTransfer, node string, dryRun bool,
) (*skepv1.StackTransfer, error) {
	resp := &skepv1.StackTransfer{Stack: stackname.Key(stack)}
	var planned []*skepv1.VolumeTransfer
	for _, t := range list {
		if err := setTarget(s, t, node); err != nil {
			return nil, err
		}
		t.Group = &skepv1.TransferGroup{Stack: resp.GetStack(), FirstId: firstID, ReservedBytes: reservedBytes(planned, t.GetToNodeId())}
		warnings, err := m.check(ctx, s, t, dryRun)
		if err != nil {
			return nil, fmt.Errorf("nothing was changed in stack %s: %w", stack, err)
		}
		resp.Warnings = append(resp.Warnings, warnings...)
		if len(t.GetVolumes())+len(t.GetDirectories()) > 0 {
			planned = append(planned, t)
		}
	}
	if len(planned) > 0 && !dryRun {
		if err := m.users.Update(ctx, func(tx *store.Tx) error { return transfers.BeginGroup(tx, m.cfg.Random, planned) }); err != nil {
			return nil, err
		}
	}
	for _, t := range planned {
		resp.Transfers = append(resp.Transfers, m.forUsers(t))
	}
	return resp, nil
}

// awaitParts records that the nodes have done the step of a transfer, and returns when the rest of its group may go on
// too.
func (r *run) awaitParts(ctx context.Context) error {
	if !transfers.AwaitsParts(r.t) {
		return nil
	}
	err := r.edit(ctx, r.t, func(t *skepv1.VolumeTransfer) { t.Group.Ready = t.GetStep() == r.t.GetStep() })
	if err != nil {
		return model.Wrap(model.Unavailable, err, "record the step")
	}
	r.reached(0)
	for why := transfers.AwaitedPart(r.cfg.State.View(), r.t); why != ""; why = transfers.AwaitedPart(r.cfg.State.View(), r.t) {
		r.say(why)
		if err := backoff.Sleep(ctx, stopInterval); err != nil {
			return err
		}
	}
	return nil
}

// MoveStack implements skepv1.TransfersServer.
func (m *Mover) MoveStack(ctx context.Context, req *skepv1.MoveStackRequest) (*skepv1.StackTransfer, error) {
	resp, err := m.moveStack(ctx, req)
	return resp, wire.ToStatus(err)
}

func (m *Mover) moveStack(ctx context.Context, req *skepv1.MoveStackRequest) (*skepv1.StackTransfer, error) {
	s, err := m.ReadStack(ctx, req.GetStack())
	err = cmp.Or(err, checkRate(req.GetRate()))
	if err != nil {
		return nil, err
	}
	if req.GetNode() == "" {
		return nil, model.Errorf(model.Invalid, "the data of stack %s moves to one node: name it with --to", req.GetStack())
	}
	to, err := volumes.NodeNamed(s, req.GetNode())
	if err != nil {
		return nil, err
	}
	data, err := stackdata.Of(s, req.GetStack())
	if err != nil {
		return nil, err
	}
	choice, err := data.ToMove(to.GetId(), req.GetSkip())
	if err != nil {
		return nil, err
	}
	var list []*skepv1.VolumeTransfer
	for _, unit := range choice.Units {
		t, err := newMove(s, unit)
		if err != nil {
			return nil, err
		}
		t.Rate, list = req.GetRate(), append(list, t)
	}
	resp, err := m.StartGroup(ctx, s, data.Stack, "", list, to.GetId(), req.GetDryRun())
	if err != nil {
		return nil, err
	}
	resp.Warnings = append(resp.Warnings, choice.Notes...)
	return resp, nil
}

// newMove returns the move of a unit. It fails if that would take other volumes along.
func newMove(s *store.Snapshot, unit []stackdata.Item) (*skepv1.VolumeTransfer, error) {
	t, err := transfers.New(s, skepv1.VolumeTransfer_MOVE, stackdata.Slots(unit)[0])
	if err == nil {
		err = gather(s, t)
	}
	if err != nil {
		return nil, err
	}
	for _, name := range transfers.Names(t) {
		if !slices.ContainsFunc(unit, func(it stackdata.Item) bool { return it.GetName() == name }) {
			return nil, model.Errorf(model.Precondition, "volume %s cannot move without volume %s, because tasks mount both: "+
				"add --skip %[1]s, or move both with `skep volume move %[3]s`", unit[0].GetName(), name, volumes.SlotName(t.GetSlots()[0]))
		}
	}
	return t, nil
}

// RevertStack implements skepv1.TransfersServer.
func (m *Mover) RevertStack(ctx context.Context, req *skepv1.RevertStackRequest) (*skepv1.StackTransfer, error) {
	resp, err := m.revertStack(ctx, req)
	return resp, wire.ToStatus(err)
}

func (m *Mover) revertStack(ctx context.Context, req *skepv1.RevertStackRequest) (*skepv1.StackTransfer, error) {
	stack := req.GetStack()
	s, err := m.ReadStack(ctx, stack)
	if err != nil {
		return nil, err
	}
	revert := transfers.RevertOfStack(s, stack)
	list, notes, err := planRevert(s, revert, req)
	switch {
	case err != nil:
		return nil, err
	case len(list) == 0 && holds.OfStack(s, stack) == nil && len(req.GetSkip()) > 0:
		return nil, model.Errorf(model.Invalid, "--skip leaves nothing to revert in stack %s", stack)
	case len(list) == 0 && holds.OfStack(s, stack) == nil:
		return nil, model.Errorf(model.NotFound, "stack %s has no move or restore to take back: their old copies are kept for a day. "+
			"To revert a single volume, or to undo a revert, name the volume", stack)
	case len(list) == 0:
		notes = append(notes, "nothing is reverted: the stack goes on with the data as it is")
		if !req.GetDryRun() {
			err = m.users.Update(ctx, func(tx *store.Tx) error { return releaseStack(tx, stack) })
		}
		return &skepv1.StackTransfer{Stack: stackname.Key(stack), Warnings: notes}, err
	}
	resp, err := m.StartGroup(ctx, s, stack, revert.FirstID, list, "", req.GetDryRun())
	if err != nil {
		return nil, err
	}
	resp.Warnings = append(resp.Warnings, notes...)
	return resp, nil
}

// planRevert returns the transfers of a revert, and notes about what it does and leaves out.
func planRevert(
	s *store.Snapshot, revert transfers.StackRevert, req *skepv1.RevertStackRequest,
) (list []*skepv1.VolumeTransfer, notes []string, _ error) {
	isSkipped := func(place string) bool { return slices.Contains(req.GetSkip(), place) }
	known := slices.Clone(revert.Irreversible)
	for _, earlier := range revert.Earlier {
		names := transfers.Names(earlier)
		known = append(known, names...)
		if slices.ContainsFunc(names, isSkipped) {
			notes = append(notes, "volume "+strings.Join(names, ", ")+" is not reverted, because --skip names it")
			continue
		}
		t, err := transfers.RevertTo(s, earlier.GetSlots()[0], earlier)
		if err != nil {
			return nil, nil, err
		}
		list = append(list, t)
	}
	if i := slices.IndexFunc(req.GetSkip(), func(name string) bool { return !slices.Contains(known, name) }); i >= 0 {
		return nil, nil, model.Errorf(model.Invalid, "--skip %.200q is no volume or directory that the revert of stack %s concerns",
			req.GetSkip()[i], req.GetStack())
	}
	if left := slices.DeleteFunc(slices.Clone(revert.Irreversible), isSkipped); len(left) > 0 {
		why := "the restore has kept no earlier copy of " + strings.Join(left, ", ")
		return nil, nil, stackdata.Refusal(req.GetStack(), []string{why}, left)
	}
	for _, place := range revert.Irreversible {
		notes = append(notes, place+" is not reverted, because it has no earlier copy")
	}
	for _, h := range holds.List(s) {
		if h.GetPartial() && stackname.Contains(req.GetStack(), h.GetOwner()) && holds.Overlap(h.GetPlaces(), revert.Irreversible) {
			notes = append(notes, fmt.Sprintf("%s is partly written, so its services stay stopped until you restore it, or give its data "+
				"up with `skep volume release %s`", strings.Join(h.GetPlaces(), ", "), h.GetOwner()))
		}
	}
	if len(list) > 0 {
		first := revert.Earlier[0]
		notes = append(notes, fmt.Sprintf("the data goes back to its state before the %s at %s", transfers.StackTitle(first),
			first.GetEndedAt().AsTime().Format(time.RFC3339)))
		if len(revert.Earlier) < int(first.GetGroup().GetParts()) && len(revert.Irreversible) == 0 {
			notes = append(notes, "the other data stays as it is: it was not replaced, was reverted already, or its old copy has expired")
		}
	}
	return list, notes, nil
}

// releaseStack ends the hold that an incomplete restore has left.
func releaseStack(tx *store.Tx, stack string) error {
	h := holds.OfStack(tx.Snapshot(), stack)
	if err := transfers.CheckStackIdle(tx.Snapshot(), stack); err != nil || h == nil {
		return err
	}
	return holds.Remove(tx, h.GetOwner(), h.GetId())
}
