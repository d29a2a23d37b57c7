package volumebackups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/backup/stackdata"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file serves the requests for all data of a stack.

// maxSpread is how far apart the backups of a restore may be without a warning.
const maxSpread = time.Hour

// GetStackData implements skepv1.VolumeBackupsServer.
func (c *Controller) GetStackData(ctx context.Context, req *skepv1.StackDataRequest) (*skepv1.StackData, error) {
	s, err := c.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	stack := req.GetStack()
	if scope.CheckStack(ctx, s.Whole(), stack) != nil || !stackdata.Exists(s, stack) {
		return nil, wire.ToStatus(model.Errorf(model.NotFound, "stack %.64q not found: `skep ls` lists the stacks", stack))
	}
	services := stackdata.Services(s, stack)
	places := slices.DeleteFunc(backups.Take(s).Places(), func(p *skepv1.Place) bool { return !slices.Contains(services, p.GetService()) })
	return &skepv1.StackData{Stack: stackname.Key(stack), Places: places, Namesake: stackdata.Namesake(s, stack)}, nil
}

// RequestStackBackup implements skepv1.VolumeBackupsServer.
func (c *Controller) RequestStackBackup(
	ctx context.Context, req *skepv1.RequestStackBackupRequest,
) (*skepv1.RequestAllBackupsResponse, error) {
	var resp *skepv1.RequestAllBackupsResponse
	err := c.users.Update(ctx, func(tx *store.Tx) error {
		s, now := tx.Snapshot(), c.cfg.Clock()
		data, err := stackdata.Of(s, req.GetStack())
		if err != nil {
			return err
		}
		inv := backups.Take(s)
		resp = &skepv1.RequestAllBackupsResponse{Errors: slices.Concat(withoutBackup(inv, &data), data.LeftOut)}
		isOfStack := func(member *skepv1.Slot) bool { return slices.Contains(data.Services, member.GetService()) }
		for _, slot := range inv.Slots() {
			if slot.Surplus || !slices.ContainsFunc(slot.Members, isOfStack) {
				continue
			}
			if err := cmp.Or(checkRequester(ctx, s, slot), slot.CheckUnhindered(s)); err != nil {
				resp.Errors = append(resp.Errors, err.Error())
				continue
			}
			status := slot.Enrolled(now)
			status.BackupsRequested++
			status.AcceptSize = status.GetAcceptSize() || req.GetAcceptSize()
			status.StackBackup = &skepv1.StackBackup{RequestedAt: timestamppb.New(now), Request: status.GetBackupsRequested()}
			resp.Requested = append(resp.Requested, status)
			if err := backups.Put(tx, c.cfg.Random, status); err != nil {
				return err
			}
		}
		if len(resp.GetRequested())+len(resp.GetErrors()) == 0 {
			return model.Errorf(model.Precondition, "stack %s has no data to back up: `skep volume ls` lists what is covered", data.Stack)
		}
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// withoutBackup describes the data that a stack writes, and that no backup which it can request would have.
func withoutBackup(inv *backups.Inventory, data *stackdata.Data) (texts []string) {
	unaccepted := inv.Unaccepted()
	for _, p := range inv.Places() {
		isAtRisk := func(it stackdata.Item) bool { return it.GetName() == p.GetName() && it.IsWritten && !it.IsDumped }
		switch {
		case !data.Has(p), p.GetSlot() != nil, !slices.ContainsFunc(data.Items, isAtRisk):
		case slices.Contains(unaccepted, p):
			texts = append(texts, backups.Describe(p))
		case p.GetTarget() != "":
			texts = append(texts, fmt.Sprintf("%s of service %s is backed up with a service outside your scope: ask an admin",
				backups.Title(p), p.GetService()))
		}
	}
	return texts
}

// noteStackBackup records the backup that has served the request for a whole stack. began is the status before it.
func noteStackBackup(status, began *skepv1.BackupStatus, result *skepv1.BackupResult) {
	part := status.GetStackBackup()
	isFirstSince := began.GetLast().GetRequests() < part.GetRequest() && part.GetRequest() <= began.GetBackupsRequested()
	if isFirstSince && result.GetError() == "" {
		part.Snapshot = result.GetSnapshot()
	}
}

// noteStack records the stack of a status while its service exists, and reports whether that has changed it.
func noteStack(s *store.Snapshot, status *skepv1.BackupStatus) bool {
	service := volumes.Service(s, status.GetSlot())
	if service == nil {
		return false
	}
	old := status.GetStack()
	status.Stack = stackdata.StackOf(s, service)
	return status.GetStack() != old
}

// RestoreStack implements skepv1.VolumeBackupsServer.
func (c *Controller) RestoreStack(ctx context.Context, req *skepv1.RestoreStackRequest) (*skepv1.StackTransfer, error) {
	resp, err := c.restoreStack(ctx, req)
	return resp, wire.ToStatus(err)
}

func (c *Controller) restoreStack(ctx context.Context, req *skepv1.RestoreStackRequest) (*skepv1.StackTransfer, error) {
	s, err := c.cfg.Mover.ReadStack(ctx, req.GetStack())
	if err != nil {
		return nil, err
	}
	data, err := stackdata.Of(s, req.GetStack())
	if err != nil {
		return nil, err
	}
	choice, err := data.ToRestore(s, req.GetSkip())
	if err != nil {
		return nil, err
	}
	preferred := req.GetSnapshots()
	if len(preferred) == 0 && req.GetAt() == nil {
		preferred = choice.Together(s)
	}
	list, warnings := make([]*skepv1.VolumeTransfer, len(choice.Units)), make([][]string, len(choice.Units))
	var group errgroup.Group
	group.SetLimit(maxListings)
	for i, unit := range choice.Units {
		group.Go(func() (err error) {
			list[i], warnings[i], err = c.restoreUnit(ctx, s, req, preferred, unit)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(t *skepv1.VolumeTransfer) bool { return t == nil })
	resp, err := c.cfg.Mover.StartGroup(ctx, s, data.Stack, "", list, req.GetNode(), req.GetDryRun())
	if err != nil {
		return nil, err
	}
	resp.Warnings = slices.Concat(slices.Concat(warnings...), resp.GetWarnings(), choice.Notes)
	if len(resp.GetTransfers()) == 0 {
		return nil, model.Errorf(model.Precondition, "stack %s has nothing to restore: %s", data.Stack,
			cmp.Or(strings.Join(resp.GetWarnings(), "; "), "its services mount no volumes or directories"))
	}
	describeAge(s, resp)
	return resp, nil
}

// restoreUnit returns the transfer for one unit of a stack, or nil if the stack only reads it and it is left out.
func (c *Controller) restoreUnit(
	ctx context.Context, s *store.Snapshot, req *skepv1.RestoreStackRequest, preferred []string, unit []stackdata.Item,
) (_ *skepv1.VolumeTransfer, warnings []string, _ error) {
	o := restores.Order{Slots: stackdata.Slots(unit), Node: req.GetNode(), Replace: req.GetReplace()}
	r, err := c.newRestoration(ctx, s, req, o.Slots[0])
	if err != nil {
		return nil, nil, err
	}
	r.preferred, r.Target = preferred, unit[0].GetTarget()
	from := s.Node(unit[0].GetNodeId())
	isLost := unit[0].IsLost(s)
	for _, it := range unit {
		if err := r.add(ctx, &o, it.GetName(), isLost); err != nil {
			if strings.Contains(err.Error(), "--backup") {
				err = fmt.Errorf("%w. For the whole stack, select the backups with --at, or leave this one out with --skip", err)
			}
			return nil, nil, fmt.Errorf("nothing was changed in stack %s: %w", req.GetStack(), err)
		}
		isAdded := slices.ContainsFunc(o.Places, func(p restores.Place) bool { return p.Name == it.GetName() && p.Backup != nil })
		switch why := backups.Title(it.Place) + " has no backup that this restore can use, which `skep volume backups " +
			volumes.SlotName(it.Slots[0]) + "` shows"; {
		case !isAdded && it.IsWritten:
			return nil, nil, stackdata.Refusal(req.GetStack(), []string{why}, []string{it.GetName()})
		case !isAdded && !backups.IsDirectory(it.GetName()): // add has warned of a directory
			r.warnings = append(r.warnings, why)
		}
	}
	if len(o.Places) == 0 {
		return nil, r.warnings, nil
	}
	if isLost || req.GetNode() != "" && req.GetNode() != from.GetId() && req.GetNode() != model.NodeName(from) {
		r.addExcluded(&o)
	}
	t, err := o.Transfer(s)
	if err == nil && !isLost && t.GetToNodeId() != "" && t.GetToNodeId() != from.GetId() { // its volumes are on another node
		err = stackdata.Refusal(req.GetStack(), []string{unit[0].GetName() + " is not on the node of its service's volumes"},
			[]string{unit[0].GetName()})
	}
	return t, r.warnings, err
}

// newRestoration returns a restoration without a backup of its own, which therefore searches one for each place.
func (c *Controller) newRestoration(
	ctx context.Context, s *store.Snapshot, req *skepv1.RestoreStackRequest, slot *skepv1.Slot,
) (_ *restoration, err error) {
	q := &query{state: s, named: req.GetNode(), clock: c.cfg.Clock()}
	q.user, err = scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, err
	}
	q.subject, err = restores.Find(s, volumes.SlotName(slot))
	if err != nil {
		return nil, err
	}
	selector := &skepv1.BackupSelector{Name: volumes.SlotName(slot), Target: req.GetTarget(), At: req.GetAt()}
	return &restoration{
		listing: &listing{query: q, ListVolumeBackupsResponse: &skepv1.ListVolumeBackupsResponse{Slot: slot}},
		c:       c, req: &skepv1.RestoreVolumeRequest{Backup: selector, Node: req.GetNode(), Replace: req.GetReplace()},
	}, nil
}

// addExcluded adds the excluded volumes of an order's slots, which cannot stay behind when those leave their node.
func (r *restoration) addExcluded(o *restores.Order) {
	for _, slot := range o.Slots {
		for _, v := range transfers.Record(r.state, slot).GetCurrent().GetVolumes() {
			isAdded := slices.ContainsFunc(o.Places, func(p restores.Place) bool { return p.Name == v.GetName() })
			if !isAdded && r.isExcluded(v.GetName()) {
				o.Places = append(o.Places, restores.Place{Name: v.GetName()})
				r.warnings = append(r.warnings, "volume "+v.GetName()+" is excluded from backups, and starts empty")
			}
		}
	}
}

// dropNewer removes the backups of a place from some listings that are newer than its preferred one. That is then checked
// like any newest backup, which a selection by ID or time would bypass.
func (r *restoration) dropNewer(found []*listing, place string) {
	var chosen, newest *timestamppb.Timestamp
	for _, l := range found {
		for _, b := range l.GetBackups() {
			at := b.GetTime()
			if at.AsTime().After(newest.AsTime()) {
				newest = at
			}
			if at.AsTime().After(chosen.AsTime()) && slices.Contains(r.preferred, b.GetSnapshot()) {
				chosen = at
			}
		}
	}
	if chosen == nil || !newest.AsTime().After(chosen.AsTime()) {
		return
	}
	if r.req.GetBackup().GetAt() == nil {
		r.warnings = append(r.warnings, fmt.Sprintf("%s has a newer backup, which was not made together with the others: --at %s selects it",
			place, newest.AsTime().Format(time.RFC3339)))
	}
	for _, l := range found {
		l.Backups = slices.DeleteFunc(l.Backups, func(b *skepv1.VolumeBackup) bool { return b.GetTime().AsTime().After(chosen.AsTime()) })
	}
}

// describeAge adds to a restore what has happened since its oldest backup, and warns if its backups are far apart.
func describeAge(s *store.Snapshot, resp *skepv1.StackTransfer) {
	var used []*skepv1.BackupLocator
	var slots []*skepv1.Slot
	for _, t := range resp.GetTransfers() {
		slots = append(slots, t.GetSlots()...)
		for _, part := range transfers.ByBackup(t) {
			used = append(used, part.GetBackup())
		}
	}
	byTime := func(a, b *skepv1.BackupLocator) int { return a.GetTime().AsTime().Compare(b.GetTime().AsTime()) }
	oldest, newest := slices.MinFunc(used, byTime), slices.MaxFunc(used, byTime)
	resp.SinceBackup = restores.Since(s, &skepv1.VolumeTransfer{Backup: oldest, Slots: slots})
	if spread := newest.GetTime().AsTime().Sub(oldest.GetTime().AsTime()); spread > maxSpread {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("these backups are %.1f hours apart, so their data may not match: "+
			"--at selects earlier ones, which `skep volume backups %s` lists", spread.Hours(), resp.GetStack()))
	}
}
