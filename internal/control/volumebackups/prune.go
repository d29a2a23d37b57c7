package volumebackups

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file deletes expired backups apart from a new one: in a series that is superseded, and on request. The leader does
// that, because no node needs the passwords of these repositories.

const (
	// expiryInterval is the time between looks at a superseded series. It is less than a day, for nightly backups.
	expiryInterval = 20 * time.Hour
	expiryTimeout  = time.Hour
)

// pruning is the expiry of the backups in one repository.
type pruning struct {
	status    *skepv1.BackupStatus
	retention backups.Retention
	// successor is the slot that has superseded the series, or nil.
	successor *backups.Slot
	dryRun    bool
}

// pruningOf returns the expiry of a series under the labels of a slot.
func (c *Controller) pruningOf(status *skepv1.BackupStatus, slot backups.Slot) pruning {
	p := pruning{status: status}
	p.retention = backups.Retention{Keep: slot.Config.Keep, Within: backups.Recent, Pinned: c.beforeDeployments(slot.Service)}
	p.retention.Pinned = append(p.retention.Pinned, slot.Status.GetGood().GetSnapshot(), slot.Status.GetGoodTest().GetSnapshot())
	if backups.SeriesOf(status) != slot.Series() {
		p.successor = &slot
	}
	return p
}

// expireSuperseded prunes the series that others have superseded, each once a day.
func (c *Controller) expireSuperseded(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	inventory := backups.Take(c.cfg.State.View())
	for _, slot := range inventory.Slots() {
		if slot.Err != nil || slot.Status.GetGood() == nil || slot.Status.GetLast().GetError() != "" {
			continue
		}
		for _, status := range inventory.Superseded(slot) {
			if c.cfg.Clock().Sub(status.GetLastCheck().GetEndedAt().AsTime()) < expiryInterval {
				continue
			}
			if r := c.prune(ctx, c.pruningOf(status, slot)); r.GetError() != "" {
				c.cfg.Log.Warn("superseded backups not pruned", slog.String("repository", r.GetPath()), slog.String("error", r.GetError()))
			}
		}
	}
	return nil
}

// PruneBackups implements skepv1.VolumeBackupsServer.
func (c *Controller) PruneBackups(ctx context.Context, req *skepv1.PruneBackupsRequest) (*skepv1.PruneBackupsResponse, error) {
	s, err := c.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	list, err := c.prunings(s, req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.PruneBackupsResponse)
	for _, p := range list {
		resp.Repositories = append(resp.Repositories, c.prune(ctx, p))
	}
	return resp, nil
}

// prunings returns what a request asks for.
func (c *Controller) prunings(s *store.Snapshot, req *skepv1.PruneBackupsRequest) (list []pruning, _ error) {
	inventory := backups.Take(s)
	slots := inventory.Slots()
	if len(req.GetServices()) > 0 {
		slots = nil
	}
	for _, service := range req.GetServices() {
		own := inventory.SlotsOf(service)
		if len(own) == 0 {
			return nil, notBackedUp(s, service)
		}
		slots = append(slots, own...)
	}
	for _, slot := range slots {
		for _, status := range append(inventory.Superseded(slot), slot.Status) {
			isListed := slices.ContainsFunc(list, func(p pruning) bool { return backups.SeriesOf(p.status) == backups.SeriesOf(status) })
			if status != nil && slot.Err == nil && !isListed {
				list = append(list, c.pruningOf(status, slot))
			}
		}
	}
	keep, err := backups.ParseKeep(req.GetKeep())
	if req.GetKeep() != "" && err != nil {
		return nil, model.Errorf(model.Invalid, "--keep: %w", err)
	}
	for i := range list {
		list[i].dryRun = req.GetDryRun()
		if req.GetKeep() != "" {
			list[i].retention.Keep, list[i].retention.Within = keep, 0
		}
	}
	return list, nil
}

func notBackedUp(s *store.Snapshot, service string) error {
	if volumes.Service(s, &skepv1.Slot{Service: service}) != nil {
		return model.Errorf(model.Precondition, "service %s has no backups under its name: `skep volume ls %[1]s` lists its data", service)
	}
	return model.Errorf(model.NotFound, "service %.200q not found: `skep backup rm` deletes the backups of removed services", service)
}

// prune deletes the expired backups of a series, and what its failed attempts have left.
func (c *Controller) prune(ctx context.Context, p pruning) *skepv1.PrunedRepository {
	series := backups.SeriesOf(p.status)
	result := &skepv1.PrunedRepository{Target: p.status.GetTarget(), Path: series.Path()}
	err := c.pruneRepository(ctx, p, result)
	if p.successor != nil && !p.dryRun {
		isEmpty := err == nil && result.GetKept() == 0
		_, recordErr := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
			if isEmpty && !backups.Take(tx.Snapshot()).Continues(series) {
				return backups.Remove(tx, series)
			}
			return c.edit(tx, series, func(status *skepv1.BackupStatus) {
				status.LastCheck = &skepv1.BackupResult{EndedAt: timestamppb.New(c.cfg.Clock())}
			})
		})
		err = cmp.Or(err, recordErr)
	}
	if err != nil {
		result.Error = err.Error()
	}
	return result
}

func (c *Controller) pruneRepository(ctx context.Context, p pruning, result *skepv1.PrunedRepository) error {
	s, series := c.cfg.State.View(), backups.SeriesOf(p.status)
	if work, _ := backups.Running(series.Status(s)); work != backups.Nothing {
		return model.Errorf(model.Precondition, "a %s is in progress: wait for it, or run `skep volume cancel %s`",
			work.Noun(), volumes.SlotName(series))
	}
	if isRestoring(s, p.status.GetTarget()) || recoveryplan.AwaitsRestores(s, recoveries.Get(s)) {
		return model.Errorf(model.Precondition, "a restore or a recovery needs the target: wait until `skep status` shows none")
	}
	target, err := backups.Target(s, p.status.GetTarget())
	if err != nil {
		return err
	}
	var successor []backups.Snapshot
	if p.successor != nil {
		err = c.withRepository(ctx, p.successor.Target, p.successor.Series().Path(), func(repo *restic.Repository) (err error) {
			successor, err = c.ownSnapshots(ctx, repo)
			return err
		})
		if err != nil {
			return err
		}
	}
	return c.withRepository(ctx, target, series.Path(), func(repo *restic.Repository) error {
		all, err := c.ownSnapshots(ctx, repo)
		if model.KindOf(err) == model.NotFound && p.status.GetGood() == nil { // no backup has been tried yet
			return nil
		} else if err != nil {
			return err
		}
		list := backups.In(all)
		result.Expired = p.retention.Expired(list)
		if p.successor != nil {
			result.Expired = p.retention.ExpiredBy(list, backups.In(successor))
		}
		result.Kept = uint32(len(list) - len(result.GetExpired()))
		var ids []string
		for _, b := range result.GetExpired() {
			ids = append(ids, b.GetSnapshot())
		}
		for _, snapshot := range all {
			if slices.Contains(snapshot.Tags, backups.IncompleteTag) {
				ids = append(ids, snapshot.ID)
			}
		}
		if p.dryRun || p.successor != nil && len(ids) == 0 {
			return nil
		}
		return repo.Free(ctx, ids)
	})
}

// ownSnapshots returns those snapshots of a repository that are part of this swarm's history.
func (c *Controller) ownSnapshots(ctx context.Context, repo *restic.Repository) ([]backups.Snapshot, error) {
	all, err := repo.Snapshots(ctx)
	owner := backups.OwnerOf(c.cfg.State.View())
	return slices.DeleteFunc(all, func(s backups.Snapshot) bool { return !owner.Owns(s.Value(backups.SwarmTag), s.Time) }), err
}
