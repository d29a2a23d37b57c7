package manager

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// collectInterval is how often the leader checks whether a removed secret or config is still needed.
const collectInterval = 5 * time.Second

// runPayloads deletes the secrets and configs that users have removed, once no update needs them.
func (m *Manager) runPayloads(ctx context.Context) error {
	for cursor := m.state.Follow(); ; {
		for len(versions.Removed(m.state.View())) > 0 {
			if _, err := m.state.Update(ctx, versions.Collect); err != nil {
				return fmt.Errorf("delete removed secrets and configs: %w", err)
			}
			if err := backoff.Sleep(ctx, collectInterval); err != nil {
				return err
			}
		}
		for found := false; !found; {
			events, reset, err := cursor.Next(ctx)
			if err != nil {
				return err
			}
			found = reset || slices.ContainsFunc(events, func(e model.Event) bool { return secretspec.IsRemoved(e.New) })
		}
	}
}
