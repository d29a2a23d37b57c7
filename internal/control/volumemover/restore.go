package volumemover

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/restores"
	"github.com/skep-dev/skep/internal/core/transfers"
)

// Restore starts the restore of an order, or with dryRun only checks it. If a transfer with the order's tag is in progress
// or done, it returns that one instead.
func (m *Mover) Restore(ctx context.Context, o restores.Order, dryRun bool) (*skepv1.VolumeTransfer, error) {
	s, err := m.Read(ctx)
	if err != nil {
		return nil, err
	}
	if t := transfers.Tagged(s, o.Tag); t != nil && t.GetStep() != skepv1.VolumeTransfer_FAILED {
		return m.forUsers(t), nil
	}
	t, err := o.Transfer(s)
	if err != nil {
		return nil, err
	}
	return m.Start(ctx, s, t, o.Node, dryRun)
}
