package volumebackups

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file continues the recovery of a swarm from a target. A user's command drives it, so that nothing is restored
// unattended.

const (
	// maxRestores bounds the restores of a recovery that are in progress, and maxListings the repositories that are read at
	// once.
	maxRestores = 4
	maxListings = 4
)

// Lister returns the backups in a repository, oldest first; none if it does not exist.
type Lister func(context.Context, *skepv1.BackupRepository) ([]*skepv1.VolumeBackup, error)

// FindBackups reads the targets of a state, and chooses the backups of some places of a record. It returns the writes
// of all generations of the swarm that it has seen.
func FindBackups(
	ctx context.Context, s *store.Snapshot, r *skepv1.Recovery, places []*skepv1.RecoveryPlace, list Lister, clock time.Time,
) (writes []*skepv1.BackupWriter, _ error) {
	found := recoveryplan.Repositories(s, r, places)
	var group errgroup.Group
	group.SetLimit(maxListings)
	for i := range found {
		group.Go(func() error {
			f := &found[i]
			repo, err := Repository(s, &skepv1.BackupLocator{
				Target: f.Target, Slot: &skepv1.Slot{Service: f.Series.Service, Slot: f.Series.Slot}, All: f.Series.All,
			})
			f.Err = err
			if err == nil {
				f.Backups, f.Err = list(ctx, repo)
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in found
	recoveryplan.Choose(s, r, places, found, clock)
	for _, f := range found {
		writes = append(writes, backups.Writes(f.Backups)...)
	}
	isOfAnother := func(w *skepv1.BackupWriter) bool { return backups.SwarmOf(w.GetSwarm()) != s.Cluster().GetId() }
	return slices.DeleteFunc(writes, isOfAnother), ctx.Err()
}

// ContinueRecovery implements skepv1.VolumeBackupsServer.
func (c *Controller) ContinueRecovery(ctx context.Context, req *skepv1.ContinueRecoveryRequest) (*skepv1.RecoveryReport, error) {
	select {
	case c.recovering <- struct{}{}:
		defer func() { <-c.recovering }()
	case <-ctx.Done():
		return nil, wire.ToStatus(ctx.Err())
	}
	report, err := c.continueRecovery(ctx, req.GetRetry())
	return report, wire.ToStatus(err)
}

func (c *Controller) continueRecovery(ctx context.Context, retry bool) (*skepv1.RecoveryReport, error) {
	if err := c.settleRecovery(ctx); err != nil {
		return nil, err
	}
	r := recoveries.Get(c.cfg.State.View())
	if r == nil {
		return nil, model.Errorf(model.NotFound, "this swarm is not being recovered: `skep backup restore --from` begins that on a new server")
	}
	var err error
	var refused map[string]error
	switch i := slices.IndexFunc(r.GetImages(), recoveries.IsDue); {
	case retry:
		err = c.retryRecovery(ctx, r)
	case i >= 0:
		err = c.recoverImage(ctx, r.GetTarget(), r.GetImages()[i])
	default:
		refused = c.startRestores(ctx)
	}
	if err != nil {
		return nil, err
	}
	s := c.cfg.State.View()
	report := recoveryplan.Report(s, recoveries.Get(s), refused)
	if retry || !recoveryplan.IsIdle(report) {
		return report, nil
	}
	return report, c.recoverEarlierImage(ctx, report)
}

func (c *Controller) settleRecovery(ctx context.Context) error {
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error { return recoveryplan.Settle(tx, c.cfg.Random, c.cfg.NodeID) })
	return err
}

// editRecovery changes the record, if there is one.
func (c *Controller) editRecovery(ctx context.Context, change func(*store.Tx, *skepv1.Recovery) error) error {
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		r := recoveries.Get(tx.Snapshot())
		if r == nil {
			return nil
		}
		return errors.Join(change(tx, r), recoveries.Put(tx, c.cfg.Random, r))
	})
	return err
}

// retryRecovery forgets the errors of images and places, and chooses the backups of these places again. Images that
// were lost with their node become due again.
func (c *Controller) retryRecovery(ctx context.Context, r *skepv1.Recovery) error {
	s := c.cfg.State.View()
	failed := slices.DeleteFunc(slices.Clone(r.GetPlaces()), func(p *skepv1.RecoveryPlace) bool {
		return !recoveries.IsPending(p) || p.GetError() == ""
	})
	list := func(ctx context.Context, repo *skepv1.BackupRepository) ([]*skepv1.VolumeBackup, error) {
		reply, err := c.ask(ctx, s.Node(c.cfg.NodeID), &skepv1.VolumeCall{Action: skepv1.VolumeCall_LIST, Repository: repo})
		return reply.GetBackups(), err
	}
	if _, err := FindBackups(ctx, s, r, failed, list, c.cfg.Clock()); err != nil {
		return err
	}
	lost := c.lostImages(ctx, s, r)
	clear(c.triedImages)
	return c.editRecovery(ctx, func(_ *store.Tx, stored *skepv1.Recovery) error {
		for _, image := range stored.GetImages() {
			image.Error, image.Restored = "", image.GetRestored() && !slices.Contains(lost, image.GetDigest())
		}
		for i, p := range stored.GetPlaces() {
			if recoveries.IsPending(p) && slices.Contains(failed, r.GetPlaces()[i]) {
				stored.Places[i] = r.GetPlaces()[i]
			}
		}
		return nil
	})
}

// startRestores starts the restores that can begin. It returns why others cannot, by the recoveryplan.Key of their places.
func (c *Controller) startRestores(ctx context.Context) (refused map[string]error) {
	refused = map[string]error{}
	for {
		s := c.cfg.State.View()
		r := recoveries.Get(s)
		list := recoveryplan.Next(s, r)
		i := slices.IndexFunc(list, func(next recoveryplan.Restore) bool { return refused[recoveryplan.Key(next.Places[0])] == nil })
		if i < 0 || recoveryplan.Restores(s, r) >= maxRestores {
			return refused
		}
		if err := c.startRestore(ctx, s, r, list[i]); err != nil {
			for _, p := range list[i].Places {
				refused[recoveryplan.Key(p)] = err
			}
		}
	}
}

func (c *Controller) startRestore(ctx context.Context, s *store.Snapshot, r *skepv1.Recovery, next recoveryplan.Restore) error {
	to, err := next.Node(s, r)
	if err != nil {
		return err
	}
	if _, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error { return next.Prepare(tx, c.cfg.Random, r) }); err != nil {
		return err
	}
	t, err := c.cfg.Mover.Restore(ctx, next.Order(c.cfg.State.View(), to), false)
	switch {
	case model.KindOf(err) == model.Exists && next.IsKeepable():
	case err != nil:
		return err
	case t.GetStep() == skepv1.VolumeTransfer_DONE: // otherwise the same restore would be next again
		return model.Errorf(model.Internal, "the %s has ended without some of the data", transfers.Title(t))
	}
	_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error { return next.Started(tx, c.cfg.Random, t, to) })
	return err
}

// errDryRun ends a transaction that must not be stored.
var errDryRun = errors.New("dry run")

// SkipRestore implements skepv1.VolumeBackupsServer.
func (c *Controller) SkipRestore(ctx context.Context, req *skepv1.SkipRestoreRequest) (*skepv1.SkipRestoreResponse, error) {
	resp := new(skepv1.SkipRestoreResponse)
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
		resp.Places, err = recoveryplan.Skip(tx, c.cfg.Random, req.GetName())
		if err != nil {
			return err
		} else if req.GetDryRun() {
			return errDryRun
		}
		return recoveryplan.Settle(tx, c.cfg.Random, c.cfg.NodeID)
	})
	if err != nil && !errors.Is(err, errDryRun) {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}
