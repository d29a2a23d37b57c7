package manager

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// runCluster rotates the network keys and purges the blacklist. The cluster object must already exist.
func (m *Manager) runCluster(ctx context.Context) error {
	cursor := m.state.Follow()
	if _, err := m.state.Update(ctx, m.startRotation); err != nil {
		return fmt.Errorf("record rotation of network keys: %w", err)
	}
	for {
		if err := m.purgeBlacklist(ctx); err != nil {
			return fmt.Errorf("purge blacklist: %w", err)
		}
		if err := m.awaitRotation(ctx, cursor, time.Now()); err != nil {
			return err
		}
		if _, err := m.state.Update(ctx, m.rotateKeys); err != nil {
			return fmt.Errorf("rotate network keys: %w", err)
		}
		m.log.LogAttrs(ctx, slog.LevelInfo, "network keys rotated")
	}
}

// awaitRotation blocks until a key rotation is due or requested, and then, for a limited time, until the
// nodes have applied the previous one. That happened no later than began; from then on only this
// leader's monotonic clock counts, whatever its wall clock is set to.
func (m *Manager) awaitRotation(ctx context.Context, cursor *replica.Cursor, began time.Time) error {
	due := began.Add(pki.RotationWait(pki.Rotation(m.state.View()), m.clock()))
	for pki.Rotation(m.state.View()).GetWanted() == 0 && time.Until(due) > 0 {
		if err := nextOrWhen(ctx, cursor, time.Until(due)); err != nil {
			return err
		}
	}
	settled := began.Add(pki.RotateApart)
	if m.taken == nil || time.Until(settled) <= 0 {
		return nil
	}
	bounded, cancel := context.WithDeadline(ctx, settled)
	defer cancel()
	err := m.taken(bounded, m.state.View().Index())
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		m.log.LogAttrs(ctx, slog.LevelWarn, "network keys are rotated although some nodes have not applied the last rotation")
	}
	return nil
}

// nextOrWhen waits until the key rotation record may have changed, or until wait has elapsed.
func nextOrWhen(ctx context.Context, cursor *replica.Cursor, wait time.Duration) error {
	bounded, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		events, reset, err := cursor.Next(bounded)
		if bounded.Err() != nil {
			return ctx.Err() // nil on timeout
		}
		if err != nil {
			return fmt.Errorf("follow rotation of network keys: %w", err)
		}
		if reset || slices.ContainsFunc(events, func(e model.Event) bool { return e.Table == model.Resources }) {
			return nil
		}
	}
}

// startRotation records when the current keys were introduced, unless that is already recorded.
func (m *Manager) startRotation(tx *store.Tx) error {
	if tx.Snapshot().Cluster() == nil || pki.Rotation(tx.Snapshot()).GetRotated() != nil {
		return nil
	}
	if _, foreign := tx.Snapshot().OnlyOf(pki.RotationKind); foreign != nil {
		m.log.Warn("removing a resource that uses a name reserved for Skep",
			slog.String("resource_id", foreign.GetId()), slog.String("name", foreign.GetAnnotations().GetName()),
			slog.String("kind", foreign.GetKind()))
	}
	return pki.StartRotation(tx, m.random, tx.Now())
}

// ensureKeys makes the first network keys.
func (m *Manager) ensureKeys(tx *store.Tx) error {
	c := tx.Snapshot().Cluster()
	if c == nil || len(c.GetNetworkBootstrapKeys()) > 0 {
		return nil
	}
	c = model.Clone(c)
	if err := pki.FirstNetworkKeys(c, m.random); err != nil {
		return err
	}
	return tx.Update(c)
}

// rotateKeys replaces the oldest key of each subsystem.
func (m *Manager) rotateKeys(tx *store.Tx) error {
	if err := m.ensureKeys(tx); err != nil {
		return err
	}
	c := model.Clone(tx.Snapshot().Cluster())
	if c == nil {
		return nil
	}
	if err := pki.RotateNetworkKeys(c, m.random, pki.GossipKeys, pki.OverlayKeys); err != nil {
		return err
	}
	if err := pki.Rotated(tx, m.random, tx.Now()); err != nil {
		return err
	}
	return tx.Update(c)
}

// purgeBlacklist drops the entries of removed nodes that are no longer needed.
func (m *Manager) purgeBlacklist(ctx context.Context) error {
	_, err := m.state.Update(ctx, func(tx *store.Tx) error {
		c := model.Clone(tx.Snapshot().Cluster())
		if !pki.ForgetRemoved(c, tx.Now()) {
			return nil
		}
		return tx.Update(c)
	})
	return err
}
