// Package volumebackups is the leader's side of the backups of volumes. It serves skep.v1.VolumeBackups, and has the node
// with the data make the backups and restore tests that core/backup/backups finds due.
//
// The records in the swarm's state are all that outlasts a term; a backup that a leader change interrupts is due again.
// The goroutine of Run owns the jobs of a term. A swarm without backups has no timer.
package volumebackups

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

const (
	// interval is how often the wall clock is compared with the schedules.
	interval = 5 * time.Second
	// maxJobs bounds the backups of one tenant that are in progress, and its tests.
	maxJobs = 8
	// A backup has its backups.Queue to itself for turn, so that one which is slow or hangs blocks no other. At most
	// maxQueued run side by side then.
	turn      = 5 * time.Minute
	maxQueued = 4
	// expiryKey is that of the job which prunes the superseded series.
	expiryKey = "superseded"
)

// Config is what a Controller needs. All fields are required.
type Config struct {
	State  replica.State
	Dial   volumecall.Dialer
	Mover  *volumemover.Mover
	NodeID string
	Random io.Reader
	// Clock is this manager's wall clock.
	Clock func() time.Time
	// Swarm returns the swarm's state as a backup, unencrypted.
	Swarm func(context.Context) ([]byte, error)
	// Images are those of the nodes, and Engine is this node's.
	Images ImageReader
	Engine ImageLoader
	Log    *slog.Logger
}

// Controller implements skepv1.VolumeBackupsServer, and runs the backups while this manager leads.
type Controller struct {
	skepv1.UnimplementedVolumeBackupsServer

	cfg   Config
	users txn.State
	// copies has a lock for each stack whose copy a request works on.
	copies keyed.Locks
	// recovering has an element while a step of a recovery runs.
	recovering chan struct{}
	// triedImages has the results of restoring the images of earlier releases, by digest. Only that step uses it.
	triedImages map[string]error
}

// New returns a Controller.
func New(cfg Config) *Controller {
	return &Controller{cfg: cfg, users: txn.New(cfg.State), recovering: make(chan struct{}, 1), triedImages: map[string]error{}}
}

// job is a backup, a test or a write in progress.
type job struct {
	slot  backups.Slot // as it was at the start; zero for the swarm's own backup and for a write
	queue backups.Queue
	began time.Time
	// target is that of the swarm's own backup, as it was at the start.
	target *skepv1.BackupTarget
	cancel context.CancelFunc
}

// obsolete reports whether a user has canceled the job, changed the command that it may hang in, moved its target, or
// ended its backups. now is what the inventory has in place of its slot, or the zero value.
func (j job) obsolete(now backups.Slot) bool {
	label := map[bool]string{false: volumespec.BackupDumpLabel, true: volumespec.BackupTestLabel}[j.queue.Tests]
	isMoved := now.Target.GetName() == j.slot.Target.GetName() && now.Target.GetLocation() != j.slot.Target.GetLocation()
	isCanceled := attempts(now.Status, j.queue.Tests) != attempts(j.slot.Status, j.queue.Tests)
	return now.Record == nil || isMoved || isCanceled || now.Labels[label] != j.slot.Labels[label]
}

// testKey returns the key of a series' restore test, which runs beside its other jobs.
func testKey(series backups.Series) string { return "test/" + series.Path() }

// term is the state of one term of leadership.
type term struct {
	*Controller

	jobs  map[string]job         // by series or target
	lags  map[string]backups.Lag // by target
	ended chan string
	group sync.WaitGroup
	// mayExpire is set when a job of a series has ended, which may let superseded backups expire.
	mayExpire bool
}

// Run does the leader's work until ctx ends, or until it cannot write.
func (c *Controller) Run(ctx context.Context) error {
	t := &term{Controller: c, jobs: map[string]job{}, lags: map[string]backups.Lag{}, ended: make(chan string)}
	ctx, cancel := context.WithCancel(ctx)
	defer t.group.Wait()
	defer cancel()
	for cursor := c.cfg.State.Follow(); ; {
		slots := slotsOf(cursor.Snapshot())
		if err := t.tidy(ctx, cursor.Snapshot(), slots); err != nil && ctx.Err() == nil {
			return fmt.Errorf("record the state of backups: %w", err)
		}
		var alarm <-chan time.Time
		if t.pass(ctx, cursor.Snapshot(), slots) {
			alarm = time.After(interval)
		}
		for due := false; !due; {
			select {
			case <-ctx.Done():
				return nil
			case <-alarm:
				due = true
			case key := <-t.ended:
				t.forget(key)
				due = true
			case <-cursor.Changed():
			}
			events, reset := cursor.Drain()
			due = due || reset || slices.ContainsFunc(events, backups.Concerns) || len(t.jobs) > 0 && slices.ContainsFunc(events, transfers.Concerns)
		}
	}
}

// forget removes a job that has ended, and all others that have by now.
func (t *term) forget(key string) {
	for {
		t.mayExpire = t.mayExpire || t.jobs[key].slot.Record != nil
		delete(t.jobs, key)
		select {
		case key = <-t.ended:
		default:
			return
		}
	}
}

// slotsOf returns all that is backed up.
func slotsOf(s *store.Snapshot) []backups.Slot {
	if len(backups.Targets(s)) == 0 {
		return nil
	}
	return backups.Take(s).Slots()
}

// bySeries indexes slots.
func bySeries(slots []backups.Slot) map[backups.Series]backups.Slot {
	index := map[backups.Series]backups.Slot{}
	for _, slot := range slots {
		index[slot.Series()] = slot
	}
	return index
}

// hasSchedule reports whether the label of a service asks for a series, although its slot has no data now. slots are all
// that are backed up.
func hasSchedule(s *store.Snapshot, slots []backups.Slot, status *skepv1.BackupStatus) bool {
	hasData := func(slot backups.Slot) bool {
		return slot.HasLabels && backups.OwnSeries(slot.Record) == backups.OwnSeries(status.GetSlot())
	}
	return backups.Labeled(volumes.Service(s, status.GetSlot())) && !slices.ContainsFunc(slots, hasData)
}

// tidy ends what an interrupted backup has left in the state, and forgets the slots that are gone.
func (t *term) tidy(ctx context.Context, s *store.Snapshot, slots []backups.Slot) error {
	var changes []func(*store.Tx) error
	for _, slot := range backups.Holders(s) { // the slot's status may be gone
		if !t.backsUp(slot) {
			changes = append(changes, func(tx *store.Tx) error { return backups.Resume(tx, t.cfg.Random, slot) })
		}
	}
	if recoveries.Get(s) != nil {
		if err := t.settleRecovery(ctx); err != nil && ctx.Err() == nil { // it must not stop the backups
			t.cfg.Log.Warn("state of the recovery not recorded", slog.Any("error", err))
		}
	}
	current := bySeries(slots)
	for _, status := range backups.List(s) {
		series := backups.SeriesOf(status)
		_, isBackedUp := current[series]
		// update reports whether it has changed a status. It is applied to the newest one, which may have a user's request.
		update := func(s *store.Snapshot, stored *skepv1.BackupStatus) bool {
			isRequestNew := stored.GetBackupsRequested() != status.GetBackupsRequested()
			isIdle := backups.Idle(stored, isBackedUp || hasSchedule(s, slots, stored) || isRequestNew)
			hasNewStack := noteStack(s, stored)
			return backups.MarkRemoved(s, stored, t.cfg.Clock()) || isIdle || hasNewStack
		}
		switch {
		case t.running(series.Path()), t.running(testKey(series)):
		case !isBackedUp && backups.IsForgotten(s, status):
			changes = append(changes, func(tx *store.Tx) error {
				if !proto.Equal(series.Status(tx.Snapshot()), status) { // a user has asked for a backup meanwhile
					return nil
				}
				return backups.Remove(tx, series)
			})
		case update(s, proto.CloneOf(status)):
			changes = append(changes, func(tx *store.Tx) error {
				return t.edit(tx, series, func(stored *skepv1.BackupStatus) { update(tx.Snapshot(), stored) })
			})
		}
	}
	for _, change := range changes {
		if _, err := t.cfg.State.Update(ctx, change); err != nil {
			return err
		}
	}
	return nil
}

func (t *term) running(key string) bool {
	_, ok := t.jobs[key]
	return ok
}

// backsUp reports whether a backup runs that may have stopped the tasks of a slot.
func (t *term) backsUp(slot *skepv1.Slot) bool {
	for _, j := range t.jobs {
		if j.slot.Config.Mode == backups.Stop && !j.queue.Tests && backups.OwnSeries(j.slot.Record) == backups.OwnSeries(slot) {
			return true
		}
	}
	return false
}

// pass starts what is due, and cancels the jobs that a transfer displaces, whose node is away, or that are obsolete.
// It reports whether the swarm has anything to back up.
func (t *term) pass(ctx context.Context, s *store.Snapshot, slots []backups.Slot) (used bool) {
	all, owners, clock, current := transfers.List(s), teams.Of(s), t.cfg.Clock(), bySeries(slots)
	for _, j := range t.jobs {
		if j.slot.Record != nil && (j.slot.IsDisplaced(s, all) || j.obsolete(current[j.slot.Series()])) {
			j.cancel()
		}
		if now, _ := backups.Target(s, j.target.GetName()); j.target != nil && now.GetLocation() != j.target.GetLocation() {
			j.cancel()
		}
	}
	used = slices.ContainsFunc(s.ServicesWithLabel(volumespec.BackupLabel), backups.Labeled)
	due := slices.DeleteFunc(slices.Clone(slots), func(slot backups.Slot) bool { return slot.Due(clock) == backups.Nothing })
	backups.SortByTurn(due, clock)
	for _, slot := range due {
		if slot.Due(clock) == backups.Enroll && !t.running(slot.Series().Path()) {
			t.start(ctx, slot.Series().Path(), job{}, func(ctx context.Context) error { return t.enroll(ctx, slot) })
		} else if !t.running(slot.Series().Path()) && !slot.IsDisplaced(s, all) {
			t.startDue(ctx, s, slot, owners, clock)
		}
	}
	if t.mayExpire && !t.running(expiryKey) {
		t.mayExpire = false
		t.start(ctx, expiryKey, job{}, t.expireSuperseded)
	}
	return t.copySwarmWhereDue(ctx, s) || used
}

// startDue starts the work of a slot that has no backup in progress. A test begins only then, because a backup deletes
// data unless it knows of the test. The backup waits for it only on a node of 1.2.0, which cannot be told.
func (t *term) startDue(ctx context.Context, s *store.Snapshot, slot backups.Slot, owners teams.Owners, clock time.Time) {
	test := job{slot: slot, queue: slot.Queue(owners, backups.Test), began: clock}
	if key := testKey(slot.Series()); slot.IsTestDue(clock) && !t.running(key) && t.hasRoom(test) {
		t.start(ctx, key, test, func(ctx context.Context) error { return t.work(ctx, slot, backups.Test, "") })
	}
	next, work := job{slot: slot, queue: slot.Queue(owners, backups.Backup), began: clock}, slot.Due(clock)
	beingTested := t.jobs[testKey(slot.Series())].slot.Status.GetGood().GetSnapshot()
	wouldDisturbTest := beingTested != "" && feature.LevelOf(s.Node(slot.NodeID()).GetDescription()) <= feature.LevelPrevious
	if work == backups.Test || wouldDisturbTest || !t.hasRoom(next) {
		return
	}
	t.start(ctx, slot.Series().Path(), next, func(ctx context.Context) error {
		if work == backups.Check {
			return t.check(ctx, slot)
		}
		return t.work(ctx, slot, work, beingTested)
	})
}

// hasRoom reports whether a job may start.
func (t *term) hasRoom(next job) bool {
	var ofTenant, ofQueue int
	for _, j := range t.jobs {
		if j.slot.Record == nil || j.queue.Tenant != next.queue.Tenant || j.queue.Tests != next.queue.Tests {
			continue
		}
		ofTenant++
		if j.queue != next.queue {
			continue
		}
		ofQueue++
		if j.queue.Tests || next.began.Sub(j.began) < turn { // each test needs room for a second copy
			return false
		}
	}
	return ofTenant < maxJobs && ofQueue < maxQueued
}

// start runs a job. One that returns an error has recorded no result, and is due again after a pause.
func (t *term) start(term context.Context, key string, j job, f func(context.Context) error) {
	ctx, cancel := context.WithCancel(term)
	j.cancel = cancel
	t.jobs[key] = j
	t.group.Go(func() {
		defer cancel()
		if err := f(ctx); err != nil && ctx.Err() == nil {
			t.cfg.Log.Warn("backup interrupted, trying again", slog.String("slot", key), slog.Any("error", err))
			_ = backoff.Sleep(ctx, interval) // the job ends either way
		}
		select {
		case t.ended <- key:
		case <-term.Done():
		}
	})
}
