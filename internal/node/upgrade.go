package node

import (
	"context"

	"github.com/skep-dev/skep/internal/control/upgrade"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/store"
)

// needsMigration reports whether a state lacks a migration of this node's version.
func (c *Config) needsMigration(s *store.Snapshot) bool {
	simulatesOlder := c.Level != 0 && c.Level < feature.LevelNewest
	return !simulatesOlder && migrate.Pending(s)
}

// newPreparation returns the function that begins each term of a manager.
func (m *member) newPreparation(role *managerRole) func(context.Context) (bool, error) {
	leader := &upgrade.Leader{Raft: role.replica, Log: role.log, BackUp: func(ctx context.Context) {
		archive := func() ([]byte, error) { return role.backup(ctx, m.cfg.Version) }
		m.cfg.backups.BeforeMigration(role.replica.View().Index(), m.keys.KEK(), archive)
	}}
	return func(ctx context.Context) (bool, error) {
		if !m.cfg.needsMigration(role.replica.View()) {
			return true, nil
		}
		return leader.Prepare(ctx)
	}
}
