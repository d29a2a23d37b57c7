package volumemover

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// act does one action. After a failure it waits, so that the next attempt does not follow at once.
func (m *Mover) act(ctx context.Context, t *skepv1.VolumeTransfer, action transfers.Action, why string) {
	log := m.cfg.Log.With(slog.String("transfer_id", t.GetId()), slog.String("transfer", transfers.Title(t)))
	var err error
	delay := retryDelay
	switch action {
	case transfers.Proceed:
		err = m.proceed(ctx, t)
		if err == nil {
			log.Info("volumes switched to their new copy")
		} else if !volumecall.Transient(err) && ctx.Err() == nil {
			m.act(ctx, t, transfers.GiveUp, err.Error())
			return
		} else if !errors.Is(err, transfers.ErrChanged) {
			m.note(t.GetId(), func(p *progress) {
				p.text, p.stalled = "retrying: "+err.Error(), cmp.Or(p.stalled, time.Now())
				if ctx.Err() == nil {
					p.lastError = err.Error()
				}
			})
		}
	case transfers.GiveUp:
		log.Warn("transfer of volumes given up", slog.String("reason", why))
		err = m.update(ctx, func(tx *store.Tx) error { return transfers.Fail(tx, m.cfg.Random, t, why) })
	case transfers.Unlock:
		err = m.tell(ctx, t.GetFromNodeId(), skepv1.VolumeCall_UNDO, t)
		if err == nil {
			err = m.update(ctx, func(tx *store.Tx) error { return transfers.Undone(tx, m.cfg.Random, t) })
		}
	case transfers.CleanUp:
		err, delay = m.cleanUp(ctx, t), cleanupDelay
	case transfers.NoteRunning:
		err = m.edit(ctx, t, func(t *skepv1.VolumeTransfer) { t.RanAt = timestamppb.New(m.cfg.Clock()) })
	case transfers.Purge:
		err, delay = m.tell(ctx, t.GetFromNodeId(), skepv1.VolumeCall_PURGE, t), cleanupDelay
		if err != nil {
			break
		}
		log.Info("old copy of volumes deleted")
		fallthrough
	case transfers.Drop:
		err = m.update(ctx, func(tx *store.Tx) error { return transfers.Remove(tx, t) })
	case transfers.Wait:
	}
	if err != nil && ctx.Err() == nil {
		if volumecall.Transient(err) {
			delay = retryDelay
		}
		log.Warn("step of a transfer of volumes failed, trying again", slog.Any("error", err))
		_ = backoff.Sleep(ctx, delay) // the job ends either way
	}
}

// tell has a node do its part of a transfer, unless it has left the swarm.
func (m *Mover) tell(ctx context.Context, nodeID string, action skepv1.VolumeCall_Action, t *skepv1.VolumeTransfer) error {
	if m.cfg.State.View().Node(nodeID) == nil {
		return nil
	}
	_, err := m.call(ctx, nodeID, &skepv1.VolumeCall{Action: action, Transfer: t})
	return err
}

func (m *Mover) cleanUp(ctx context.Context, t *skepv1.VolumeTransfer) error {
	node, action := t.GetToNodeId(), skepv1.VolumeCall_UNDO
	if t.GetStep() == skepv1.VolumeTransfer_DONE {
		node, action = t.GetFromNodeId(), skepv1.VolumeCall_RETIRE
	}
	if err := m.tell(ctx, node, action, t); err != nil {
		return err
	}
	return m.edit(ctx, t, func(t *skepv1.VolumeTransfer) { t.Cleanup = false })
}

// edit changes the stored version of a transfer, if there still is one.
func (m *Mover) edit(ctx context.Context, seen *skepv1.VolumeTransfer, change func(*skepv1.VolumeTransfer)) error {
	return m.update(ctx, func(tx *store.Tx) error {
		t := transfers.Reload(tx.Snapshot(), seen)
		if t == nil {
			return nil
		}
		change(t)
		return transfers.Put(tx, m.cfg.Random, t)
	})
}
