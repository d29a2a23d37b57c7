package volumemover

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// refusedDelay follows a move that could not begin.
const refusedDelay = 10 * time.Second

// failedDelay returns the delays after moves that began and failed, each of which may have stopped the tasks.
func failedDelay() backoff.Policy { return backoff.Policy{First: 20 * time.Second, Max: time.Hour} }

// attempts is what a term remembers about the moves of one slot off a drained node.
type attempts struct {
	next time.Time
	// failed are the IDs of the moves that began and failed, and avoid their targets.
	failed map[string]bool
	avoid  []string
}

// drain starts the next move of a drain, one at a time so that each sees what the others have reserved. It reports whether
// any data is to leave a node.
func (t *term) drain(ctx context.Context, s *store.Snapshot) bool {
	const key = "drain"
	known := maps.Clone(t.drains)
	clear(t.drains)
	for _, d := range transfers.Drains(s) {
		slot := volumes.SlotName(d.Record)
		a := cmp.Or(known[slot], &attempts{failed: map[string]bool{}})
		t.drains[slot] = a
		if d.Failure() != "" && d.Last.GetToNodeId() != "" && !a.failed[d.Last.GetId()] {
			a.failed[d.Last.GetId()], a.avoid = true, append(a.avoid, d.Last.GetToNodeId())
			a.next = time.Now().Add(failedDelay().Delay(len(a.failed)))
		}
		if _, busy := t.jobs[key]; busy || d.Wait != "" || a.next.After(time.Now()) {
			continue
		}
		a.next = time.Now().Add(refusedDelay)
		avoid := slices.Clone(a.avoid)
		t.start(ctx, key, transfers.Wait, func(ctx context.Context) {
			if err := t.startDrain(ctx, s, d.Record, avoid); err != nil && ctx.Err() == nil {
				t.cfg.Log.Warn("move of volumes for a drain not started", slog.String("slot", slot), slog.Any("error", err))
			}
		})
	}
	return len(t.drains) > 0
}

// startDrain begins the move of a slot, or records why it cannot. It takes a node in avoid only if no other will do.
func (m *Mover) startDrain(ctx context.Context, s *store.Snapshot, slot volumes.Slot, avoid []string) error {
	t, err := transfers.New(s, skepv1.VolumeTransfer_MOVE, slot)
	t.Drain = true
	if err == nil {
		err = m.plan(ctx, s, t, avoid, false)
	}
	if err == nil {
		return m.update(ctx, func(tx *store.Tx) error { return transfers.Begin(tx, m.cfg.Random, t) })
	}
	if len(avoid) > 0 {
		return m.startDrain(ctx, s, slot, nil)
	}
	if volumecall.Transient(err) {
		return err
	}
	refusal := &skepv1.VolumeTransfer{Slots: t.GetSlots(), Drain: true, FromNodeId: t.GetFromNodeId(), From: t.GetFrom()}
	why := err.Error()
	refusal.Id, err = model.NewID(m.cfg.Random)
	if err != nil {
		return err
	}
	return m.update(ctx, func(tx *store.Tx) error { return transfers.Refuse(tx, m.cfg.Random, refusal, why) })
}
