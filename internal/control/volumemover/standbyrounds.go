package volumemover

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

const (
	// maxLivePasses bounds the passes of a round before its capture.
	maxLivePasses = 3
	// After quickRetries wasted rounds in a row, the delay doubles. Each may have paused the writers, or copied much.
	quickRetries = 3
)

// replication runs the rounds of one standby, for as long as its volumes and its nodes stay the same.
// One goroutine owns it.
type replication struct {
	*Mover

	group standby.Group
	// directories has the connections of each directory, and next is the one that is not sealed.
	directories [2]*run
	next        uint32
	// failures counts the failed attempts in a row, and wastedRounds those that began to copy, and were not just interrupted.
	failures, wastedRounds int
	// unreachableSince is when the node first failed to answer its checks; zero while it answers.
	unreachableSince time.Time
}

// run repeats rounds until ctx ends.
func (r *replication) run(ctx context.Context) {
	defer r.forgetProgress(r.group.Current.GetId())
	for {
		err := r.session(ctx)
		if ctx.Err() != nil {
			return
		}
		r.failures++
		if r.failures == 1 { // the direct connection gets another try, as it may only have been interrupted
			r.forgetProgress(r.group.Current.GetId())
		}
		if err != nil {
			r.recordFailure(ctx, err)
		}
		if backoff.Sleep(ctx, r.retryDelay()) != nil {
			return
		}
	}
}

func (r *replication) recordFailure(ctx context.Context, cause error) {
	log := r.cfg.Log.With(slog.String("slot", volumes.SlotName(r.group.Slot())))
	if transfers.ReloadStandby(r.cfg.State.View(), r.group.Current).GetError() != cause.Error() {
		log.Warn("round of a standby copy failed, trying again", slog.Any("error", cause))
	}
	if err := r.record(ctx, func(b *skepv1.Standby) { b.Error = cause.Error() }); err != nil && ctx.Err() == nil {
		log.Warn("failure of a standby copy not recorded", slog.Any("error", err))
	}
}

func (r *replication) retryDelay() time.Duration {
	interval := r.group.Interval
	switch {
	case r.wastedRounds >= quickRetries:
		return backoff.Policy{First: interval, Max: max(interval, time.Hour)}.Delay(r.wastedRounds - quickRetries + 1)
	case r.wastedRounds > 0:
		return min(interval, time.Minute) / 2
	default:
		return backoff.Policy{First: retryDelay, Max: min(interval, time.Minute)}.Delay(r.failures)
	}
}

func (r *replication) record(ctx context.Context, change func(*skepv1.Standby)) error {
	return r.update(ctx, func(tx *store.Tx) error { return standby.Edit(tx, r.cfg.Random, r.group.Current, change) })
}

// session runs rounds over one set of connections, until one fails. It returns nil if it has replaced the standby.
func (r *replication) session(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t, err := r.describeSource(ctx)
	if err != nil {
		return err
	}
	if err := r.checkCurrent(ctx, t, r.checkStandbyRoom); err != nil {
		return r.relocate(ctx, t, err)
	}
	if err := r.confirmSources(ctx, t.GetToNodeId(), r.outdated()); err != nil {
		return err
	}
	r.unreachableSince = time.Time{}
	for i := range r.directories {
		d := &run{Mover: r.Mover, t: proto.CloneOf(t)}
		d.t.Standby.Directory, r.directories[i] = uint32(i), d
		if err := r.assignNewIDs(d.t); err != nil {
			return err
		}
	}
	var pulling sync.WaitGroup
	images := proto.CloneOf(t)
	pulling.Go(func() { r.keepImages(ctx, images) })
	defer func() {
		cancel()
		pulling.Wait()
		r.directories[0].disconnect()
		r.directories[1].disconnect()
	}()
	return r.rounds(ctx, t)
}

// outdated returns the sealed volumes that the next round drops. Earlier sessions may have done so.
func (r *replication) outdated() []*skepv1.TransferredVolume {
	g := r.group
	g.Current = transfers.ReloadStandby(r.cfg.State.View(), g.Current)
	return g.Outdated()
}

func (r *replication) rounds(ctx context.Context, t *skepv1.VolumeTransfer) error {
	for {
		began := time.Now()
		if err := r.round(ctx, r.directories[r.next]); err != nil {
			if !volumecall.Transient(err) {
				r.wastedRounds++
			}
			return err
		}
		r.next, r.failures, r.wastedRounds = 1-r.next, 0, 0
		// The writers always run for at least as long as they may be paused.
		if err := backoff.Sleep(ctx, max(r.group.Interval-time.Since(began), r.group.Pause)); err != nil {
			return err
		}
		if err := r.checkCurrent(ctx, t, r.checkStandbyNode); err != nil {
			return err
		}
	}
}

// round makes one directory a copy from one instant, and seals it.
func (r *replication) round(ctx context.Context, d *run) error {
	copied, err := d.catchUp(ctx)
	if err != nil {
		return err
	}
	d.t.Standby.Time = timestamppb.New(r.cfg.Clock())
	capture, err := r.call(ctx, d.t.GetFromNodeId(), &skepv1.VolumeCall{
		Action: skepv1.VolumeCall_CAPTURE, Transfer: d.t, PauseMillis: uint64(r.group.Pause.Milliseconds()),
	})
	if err != nil {
		return err
	}
	if capture.GetCaptured() {
		rest, err := d.round(ctx, defaultRate)
		copied += rest
		if err != nil {
			return err
		}
	}
	if _, err := r.call(ctx, d.t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_SEAL, Transfer: d.t}); err != nil {
		return err
	}
	return r.record(ctx, func(b *skepv1.Standby) {
		b.Seal = &skepv1.StandbySeal{Directory: r.next, Time: d.t.GetStandby().GetTime(), Volumes: d.t.GetVolumes()}
		b.PausedMillis, b.CopiedBytes, b.Error = capture.GetPausedMillis(), copied, ""
		b.CheckedFiles = capture.GetCheckedFiles()
	})
}

// catchUp copies while the writers run, until little changes, and returns the bytes that it has sent.
func (r *run) catchUp(ctx context.Context) (total uint64, _ error) {
	for pass := 1; ; pass++ {
		bytes, err := r.round(ctx, defaultRate)
		total += bytes
		if err != nil || bytes < smallRound || pass == maxLivePasses {
			return total, err
		}
	}
}
