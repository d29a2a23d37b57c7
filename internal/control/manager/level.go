package manager

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// runLevel raises the swarm's record level once all managers support a newer one.
func (m *Manager) runLevel(ctx context.Context) error {
	cursor := m.state.Follow()
	for {
		if m.nextLevel(cursor.Snapshot()) > cursor.Snapshot().Level() {
			if err := m.raiseLevel(ctx); err != nil {
				return fmt.Errorf("raise the level of the swarm's records: %w", err)
			}
		}
		for {
			events, reset, err := cursor.Next(ctx)
			if err != nil {
				return err
			}
			if reset || slices.ContainsFunc(events, changesManagers) {
				break
			}
		}
	}
}

// nextLevel returns the highest level that all managers support, including this one.
func (m *Manager) nextLevel(s *store.Snapshot) feature.Level {
	common, _, _ := feature.CommonLevel(s.Nodes())
	return min(common, m.level)
}

func (m *Manager) raiseLevel(ctx context.Context) error {
	_, err := m.state.Update(ctx, func(tx *store.Tx) error {
		to := m.nextLevel(tx.Snapshot())
		if tx.Snapshot().Allows(to) {
			return nil
		}
		m.log.LogAttrs(ctx, slog.LevelInfo, "feature level raised: all managers support newer record types",
			slog.Int("level", int(to)), slog.Int("before", int(tx.Snapshot().Level())))
		return tx.RaiseLevel(m.random, to, feature.SinceVersion(to))
	})
	return err
}

// changesManagers reports whether a change may let the level rise.
func changesManagers(e model.Event) bool {
	was, _ := e.Old.(*api.Node)
	is, _ := e.New.(*api.Node)
	if was == nil && is == nil {
		return false
	}
	manages := func(n *api.Node) bool { return n != nil && feature.Manages(n) }
	return manages(was) != manages(is) || manages(is) && feature.LevelOf(was.GetDescription()) != feature.LevelOf(is.GetDescription())
}
