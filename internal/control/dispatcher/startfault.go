package dispatcher

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ReportStartFault records why the calling node cannot start tasks, or that it can again.
func (p *presence) ReportStartFault(ctx context.Context, req *skepv1.ReportStartFaultRequest) (*skepv1.ReportStartFaultResponse, error) {
	nodeID, _, err := p.d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	if _, _, err := p.d.check(nodeID, req.GetSessionId()); err != nil {
		return nil, err
	}
	cause := lifecycle.QuoteStart(req.GetCause(), nil)
	err = p.d.edit(ctx, []string{nodeID}, func(tx *store.Tx, id string) model.Object {
		old := tx.Snapshot().Node(id)
		if old.GetDescription() == nil || nodespec.StartFault(old) == cause {
			return nil
		}
		node := model.Clone(old)
		nodespec.SetStartFault(node.GetDescription(), cause)
		return node
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.ReportStartFaultResponse), nil
}
