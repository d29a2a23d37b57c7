package volumemover

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// standbyInterval is the shortest time between two evaluations of the standbys, each of which reads all volume records.
const standbyInterval = 500 * time.Millisecond

// keepStandbys runs the jobs that the standby copies need, until ctx ends. Without any, it has no timer.
func (m *Mover) keepStandbys(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	running := map[string]context.CancelFunc{}
	for cursor := m.cfg.State.Follow(); ; {
		s := cursor.Snapshot()
		wanted := m.standbyJobs(s)
		for key, cancel := range running {
			if wanted[key] == nil {
				cancel()
				delete(running, key)
			}
		}
		for key, job := range wanted {
			if running[key] == nil {
				jobCtx, cancel := context.WithCancel(ctx)
				running[key] = cancel
				group.Go(func() { job(jobCtx) })
			}
		}
		inUse := len(wanted) > 0 || len(transfers.Standbys(s)) > 0
		if inUse && backoff.Sleep(ctx, standbyInterval) != nil {
			return
		}
		for due := false; !due; {
			events, lost, err := cursor.Next(ctx)
			if err != nil {
				return
			}
			due = lost || slices.ContainsFunc(events, concernsStandbys)
		}
	}
}

func concernsStandbys(e model.Event) bool {
	r, _ := cmp.Or(e.New, e.Old).(*api.Resource)
	return r.GetKind() == model.StandbyKind || e.Table == model.Services || concerns(e) || volumes.Concerns(e)
}

// standbyJobs returns the jobs that should run. The key of each has all that it depends on, so that it restarts when
// that changes. A job retries until it is canceled.
func (m *Mover) standbyJobs(s *store.Snapshot) map[string]func(context.Context) {
	jobs, groups := map[string]func(context.Context){}, standby.Groups(s)
	for _, g := range groups {
		switch {
		case g.Suspended(s):
		case g.Current == nil:
			jobs["create "+volumes.SlotName(g.Slot())] = m.retrying(retryDelay, func(ctx context.Context) error {
				return m.update(ctx, func(tx *store.Tx) error { return standby.Replace(tx, m.cfg.Random, g, nil) })
			})
		default:
			jobs[replicationKey(s, g)] = (&replication{Mover: m, group: g}).run
		}
	}
	for _, b := range standby.Kept(s) {
		isCurrent := slices.ContainsFunc(groups, func(g standby.Group) bool { return g.Current.GetId() == b.GetId() })
		isIdle := !isCurrent && !transfers.StandbyInUse(s, b.GetId())
		if b.KeptBytes == nil && isIdle && checkKeeper(s.Node(b.GetNodeId())) == nil {
			jobs["trim "+b.GetId()] = m.retrying(cleanupDelay, func(ctx context.Context) error { return m.trimStandby(ctx, b) })
		}
	}
	for _, b := range standby.Obsolete(s, groups) {
		if n := s.Node(b.GetNodeId()); n == nil || transfers.CheckNode(n) == nil {
			jobs["delete "+b.GetId()] = m.retrying(cleanupDelay, func(ctx context.Context) error { return m.deleteStandby(ctx, b) })
		}
	}
	return jobs
}

func replicationKey(s *store.Snapshot, g standby.Group) string {
	var ids []string
	for _, v := range g.Failover.GetVolumes() {
		ids = append(ids, v.GetOldId())
	}
	slices.Sort(ids)
	to := s.Node(g.Current.GetNodeId())
	return fmt.Sprint(g.Current.GetId(), volumes.SlotName(g.Slot()), g.Config, g.Refusal, g.Failover.GetFromNodeId(), ids,
		to.GetStatus().GetState(), to.GetSpec().GetAvailability())
}

// retrying returns a job that repeats f after a delay until it succeeds.
func (m *Mover) retrying(delay time.Duration, f func(context.Context) error) func(context.Context) {
	return func(ctx context.Context) {
		for err := f(ctx); err != nil && ctx.Err() == nil; err = f(ctx) {
			m.cfg.Log.Warn("standby copy not created, trimmed or deleted, trying again", slog.Any("error", err))
			if backoff.Sleep(ctx, delay) != nil {
				return
			}
		}
	}
}

// deleteStandby deletes an obsolete standby on its node, and then its record.
func (m *Mover) deleteStandby(ctx context.Context, b *skepv1.Standby) error {
	if err := m.confirmSources(ctx, b.GetNodeId(), b.GetSeal().GetVolumes()); err != nil {
		return err
	}
	if err := m.update(ctx, func(tx *store.Tx) error { return standby.BeginDeletion(tx, m.cfg.Random, b.GetId()) }); err != nil {
		return err
	}
	if err := m.tell(ctx, b.GetNodeId(), skepv1.VolumeCall_PURGE, &skepv1.VolumeTransfer{Id: b.GetId()}); err != nil {
		return err
	}
	return m.update(ctx, func(tx *store.Tx) error { return transfers.RemoveStandby(tx, b) })
}

// confirmSources asks the nodes whether they still have the data of some sealed volumes, before the standby on a node
// loses them. The state may not know yet that a node is down, or has lost a volume.
func (m *Mover) confirmSources(ctx context.Context, standbyNodeID string, sealed []*skepv1.TransferredVolume) error {
	s := m.cfg.State.View()
	if s.Node(standbyNodeID) == nil {
		return nil
	}
	for _, v := range sealed {
		c, _ := standby.Source(s, v)
		if s.Node(c.GetNodeId()) == nil {
			return fmt.Errorf("no node has the earlier data of volume %s, so its standby copy is kept", v.GetName())
		}
		found, err := m.volumesOf(ctx, s.Node(c.GetNodeId()), c.GetName())
		if err != nil {
			return err
		}
		if len(found) == 0 || found[0].GetId() != c.GetId() {
			return fmt.Errorf("node %s no longer has volume %s, so its standby copy is kept", c.GetHostname(), c.GetName())
		}
	}
	return nil
}
