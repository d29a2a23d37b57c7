package volumebackups

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the backup that a user means.

// query is one request of a user about backups.
type query struct {
	state   *store.Snapshot
	user    *scope.Visibility // nil for one who sees everything
	subject restores.Subject
	// named is the worker that the user has allowed to read, or "".
	named string
	clock time.Time
}

// listing is the content of one repository. Its slot is the one whose data the user means.
type listing struct {
	*skepv1.ListVolumeBackupsResponse
	*query

	series backups.Series
	repo   *skepv1.BackupRepository
	// reader is the node that could read it.
	reader *api.Node
	// lost is true if the repository no longer holds the last good backup.
	lost bool
}

// list reads the repositories that may have what a user means; there is at least one. named is a worker that may do
// that if no manager can, or "". It normalizes the name in the selector.
func (c *Controller) list(ctx context.Context, selector *skepv1.BackupSelector, named string) (list []*listing, _ error) {
	s, err := c.cfg.Mover.Read(ctx)
	if err != nil {
		return nil, err
	}
	q := &query{state: s, named: named, clock: c.cfg.Clock()}
	q.user, err = scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, err
	}
	if backups.IsDirectory(selector.GetName()) {
		selector.Name = path.Clean(selector.GetName())
	}
	q.subject, err = restores.Find(s, selector.GetName())
	if err != nil {
		return nil, err
	}
	for _, series := range q.subject.Series {
		target := selector.GetTarget()
		isGuess := len(list) > 0 && series.Status(s) == nil
		if _, err := targetOf(s, series, target); isGuess && err != nil {
			target = list[0].GetTarget()
		}
		l, err := c.open(ctx, q, q.subject.Slot, series, target)
		if err == nil {
			list = append(list, l)
		} else if !isGuess || len(list[0].GetBackups()) == 0 {
			return nil, err
		}
	}
	return list, nil
}

// targetOf returns the target with a name, or for "" that of a series.
func targetOf(s *store.Snapshot, series backups.Series, name string) (*skepv1.BackupTarget, error) {
	if name != "" {
		return backups.Target(s, name)
	}
	if series.All {
		return backups.TargetOf(s, nil, series.Status(s))
	}
	return backups.TargetOf(s, volumes.Service(s, series), series.Status(s))
}

// open reads the repository of a series, for the data of a slot. targetName may be "".
func (c *Controller) open(ctx context.Context, q *query, slot *skepv1.Slot, series backups.Series, targetName string) (*listing, error) {
	s := q.state
	l := &listing{query: q, series: series, ListVolumeBackupsResponse: &skepv1.ListVolumeBackupsResponse{
		Slot: slot, ChecksOrigin: true, RestoredState: restores.RestoredState(s),
	}}
	if err := cmp.Or(q.inScope("service", slot.GetService()), q.inScope("service", series.Service)); err != nil {
		return nil, err
	}
	status, holder := series.Status(s), cmp.Or(q.subject.Holders[series], transfers.Record(s, series).GetCurrent().GetNodeId())
	target, err := targetOf(s, series, targetName)
	if err == nil {
		l.Target = target.GetName()
		l.repo, err = repository(s, target, series.Path())
	}
	if err == nil {
		err = c.read(ctx, l, holder, q.named)
	}
	if err != nil {
		return nil, err
	}
	if status.GetTarget() != l.GetTarget() {
		status = nil
	}
	if err := c.noteWrites(ctx, target, backups.Writes(l.GetBackups())...); err != nil {
		return nil, err
	}
	backups.Annotate(l.GetBackups(), backups.OwnerOf(s), status)
	l.hideSuccessors()
	last := cmp.Or(status.GetGood(), status.GetMissing())
	l.lost = last != nil && !backups.Holds(l.GetBackups(), last, l.clock)
	// Only the node that makes the backups is known to see the right directory.
	if l.lost && status.GetGood() != nil && l.reader.GetId() == holder {
		err = c.recordCheck(ctx, status, l.GetBackups(), nil)
	}
	return l, err
}

func (q *query) inScope(kind, name string) error {
	if q.user != nil && !q.user.Scope.Holds(name) {
		return q.user.OutsideError(kind, name)
	}
	return nil
}

// only returns a copy of the listing with the backups that have a place.
func (l *listing) only(place string) *listing {
	part := *l
	part.ListVolumeBackupsResponse = proto.CloneOf(l.ListVolumeBackupsResponse)
	part.Backups = slices.DeleteFunc(part.Backups, func(b *skepv1.VolumeBackup) bool { return !backups.Contains(b, place) })
	return &part
}

// with returns its backups, together with those of other listings that are of the same subject.
func (l *listing) with(others []*listing) *skepv1.ListVolumeBackupsResponse {
	merged := &skepv1.ListVolumeBackupsResponse{
		Slot: l.GetSlot(), Target: l.GetTarget(), ChecksOrigin: true, RestoredState: l.GetRestoredState(), Backups: slices.Clone(l.GetBackups()),
	}
	places := slices.Concat(l.subject.Volumes, l.subject.Directories, l.subject.Wanted())
	for _, other := range others {
		isOfSlot := strings.EqualFold(volumes.SlotName(other.series), volumes.SlotName(l.GetSlot()))
		for _, b := range other.GetBackups() {
			if other != l && (isOfSlot || slices.ContainsFunc(places, func(place string) bool { return backups.Contains(b, place) })) {
				merged.Backups = append(merged.Backups, b)
			}
		}
	}
	if len(merged.GetBackups()) > len(l.GetBackups()) { // one repository is in the right order even if a clock was wrong
		slices.SortStableFunc(merged.Backups, func(a, b *skepv1.VolumeBackup) int { return a.GetTime().AsTime().Compare(b.GetTime().AsTime()) })
	}
	return merged
}

// pick returns the listing that has the backup that a user means. fits selects the backups that are of use.
func pick(list []*listing, selector *skepv1.BackupSelector, fits func(*skepv1.VolumeBackup) bool) *listing {
	anyBackup := func(*skepv1.VolumeBackup) bool { return true }
	if list[0].lost && selector.GetSnapshot() == "" { // an older backup of another series must not pass for the last one
		return list[0]
	}
	return cmp.Or(newest(list, selector, fits), newest(list, selector, anyBackup), newest(list, nil, anyBackup), list[0])
}

// newest returns the listing with the newest backup that fits and that a selector allows, or nil.
func newest(list []*listing, selector *skepv1.BackupSelector, fits func(*skepv1.VolumeBackup) bool) (best *listing) {
	var last time.Time
	for _, l := range list {
		for _, b := range l.GetBackups() {
			at := b.GetTime().AsTime()
			isAllowed := strings.HasPrefix(b.GetSnapshot(), strings.ToLower(selector.GetSnapshot())) &&
				(selector.GetAt() == nil || !at.After(selector.GetAt().AsTime()))
			isPassedOver := b.GetEarlierGeneration() && selector != nil && selector.GetSnapshot() == ""
			isCandidate := isAllowed && !isPassedOver && fits(b)
			if isCandidate && (best == nil || at.After(last)) {
				best, last = l, at
			}
		}
	}
	return best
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
	if len(l.GetBackups()) == 0 && transfers.Record(l.state, l.GetSlot()) == nil && len(l.subject.Directories) == 0 {
		return nil, model.Errorf(model.NotFound, "target %s has no backups of %s, and the swarm knows no volume named %s: "+
			"name the service that was backed up, as SERVICE or SERVICE.SLOT. The target has a directory volumes/SERVICE.SLOT for each, "+
			"or all/SERVICE.SLOT for one of the services that share data",
			l.GetTarget(), volumes.SlotName(l.GetSlot()), selector.GetName())
	}
	if len(l.GetBackups()) == 0 && !l.lost && transfers.Record(l.state, l.GetSlot()) != nil {
		name := volumes.SlotName(l.GetSlot())
		other := cmp.Or(backups.LastKnown(l.state, transfers.Record(l.state, l.GetSlot())))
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
