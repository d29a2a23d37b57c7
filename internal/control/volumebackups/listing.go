package volumebackups

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/restores"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file finds the backup that a user means.

// listing is the content of one slot's repository.
type listing struct {
	*skepv1.ListVolumeBackupsResponse

	state *store.Snapshot
	user  *scope.Visibility // nil for one who sees everything
	repo  *skepv1.BackupRepository
	// reader is the node that could read it.
	reader *api.Node
	// named is the worker that the user has allowed to read, or "".
	named string
	// lost is true if the repository no longer holds the last good backup.
	lost  bool
	clock time.Time
}

// list reads the repository that a user means. named is a worker that may do that if no manager can, or "".
func (c *Controller) list(ctx context.Context, selector *skepv1.BackupSelector, named string) (*listing, error) {
	s, err := c.cfg.Mover.Read(ctx)
	if err != nil {
		return nil, err
	}
	l := &listing{ListVolumeBackupsResponse: new(skepv1.ListVolumeBackupsResponse), state: s, named: named, clock: c.cfg.Clock()}
	l.ChecksOrigin, l.RestoredState = true, restores.RestoredState(s)
	if l.user, err = scope.Of(ctx, s.Whole()); err != nil {
		return nil, err
	}
	record, err := volumes.Resolve(s, selector.GetName())
	if l.Slot = volumes.SlotOf(record); model.KindOf(err) == model.NotFound {
		l.Slot, err = volumes.SlotNamed(selector.GetName())
	}
	if err = cmp.Or(err, l.inScope("service", l.GetSlot().GetService())); err != nil {
		return nil, err
	}
	status := backups.Status(s, l.GetSlot())
	target, err := backups.TargetOf(s, volumes.Service(s, l.GetSlot()), status)
	if selector.GetTarget() != "" {
		target, err = backups.Target(s, selector.GetTarget())
	}
	if err == nil {
		l.Target = target.GetName()
		l.repo, err = repository(s, target, backups.OwnSeries(l.GetSlot()).Path())
	}
	if err == nil {
		err = c.read(ctx, l, record.GetCurrent().GetNodeId(), named)
	}
	if err != nil {
		return nil, err
	}
	if status.GetTarget() != l.GetTarget() {
		status = nil
	}
	backups.Annotate(l.GetBackups(), s.Whole().Cluster().GetId(), status)
	l.hideSuccessors()
	last := cmp.Or(status.GetGood(), status.GetMissing())
	l.lost = last != nil && !backups.Holds(l.GetBackups(), last, l.clock)
	// Only the node that makes the backups is known to see the right directory.
	if l.lost && status.GetGood() != nil && l.reader.GetId() == record.GetCurrent().GetNodeId() {
		err = c.recordCheck(ctx, status, l.GetBackups(), nil)
	}
	return l, err
}

func (l *listing) inScope(kind, name string) error {
	if l.user != nil && !l.user.Scope.Holds(name) {
		return l.user.OutsideError(kind, name)
	}
	return nil
}

// hideSuccessors removes the names of the successors that are outside the user's scope.
func (l *listing) hideSuccessors() {
	for _, b := range l.GetBackups() {
		if service, _, _ := strings.Cut(b.GetSuccessor(), "."); service != "" && l.inScope("service", service) != nil {
			b.Successor = ""
		}
	}
}

// read asks the first node that can use the target. Other workers than holder and named are not sent the password.
func (c *Controller) read(ctx context.Context, l *listing, holder, named string) error {
	var first error
	for _, n := range c.preferredNodes(l.state, holder) {
		if n.GetRole() != api.NodeRole_MANAGER && n.GetId() != holder && n.GetId() != named && model.NodeName(n) != named {
			continue
		}
		reply, err := c.ask(ctx, n, &skepv1.VolumeCall{Action: skepv1.VolumeCall_LIST, Repository: l.repo})
		if kind := model.KindOf(err); err == nil || kind == model.Internal || kind == model.Denied {
			l.Backups, l.reader = reply.GetBackups(), n
			return model.Wrap(model.Precondition, err, "list the backups of "+volumes.SlotName(l.GetSlot()))
		}
		first = cmp.Or(first, err)
	}
	return model.Errorf(model.Precondition, "no manager can read the backups of %s: %w", volumes.SlotName(l.GetSlot()), first)
}

// choose returns the backup that a user means.
func (l *listing) choose(selector *skepv1.BackupSelector) (*skepv1.VolumeBackup, error) {
	if len(l.GetBackups()) == 0 && transfers.Record(l.state, l.GetSlot()) == nil {
		return nil, model.Errorf(model.NotFound, "target %s has no backups of %s, and the swarm knows no volume named %s: "+
			"name the service that was backed up, as SERVICE or SERVICE.SLOT. The target has a directory volumes/SERVICE.SLOT for each",
			l.GetTarget(), volumes.SlotName(l.GetSlot()), selector.GetName())
	}
	if len(l.GetBackups()) == 0 && !l.lost {
		name := volumes.SlotName(l.GetSlot())
		other := backups.LastKnown(l.state, transfers.Record(l.state, l.GetSlot()))
		if other != nil && volumes.SlotName(other.GetSlot()) != name {
			return nil, model.Errorf(model.NotFound, "%s has no backups on the target, but its data was backed up as %s: name that instead",
				name, volumes.SlotName(other.GetSlot()))
		}
	}
	if l.lost && len(l.GetBackups()) == 0 {
		return nil, model.Errorf(model.NotFound, "target %s no longer holds the backups of %s: check that it is the right storage, "+
			"and find out what has deleted them", l.GetTarget(), volumes.SlotName(l.GetSlot()))
	}
	if l.lost && selector.GetSnapshot() == "" && selector.GetAt() == nil {
		return nil, model.Errorf(model.Precondition, "target %s no longer holds the last backup of %s: choose another with --backup; "+
			"`skep volume backups %[2]s` lists them", l.GetTarget(), volumes.SlotName(l.GetSlot()))
	}
	return backups.Select(l.GetBackups(), selector, l.clock)
}
