// Package formermanagers serves `skep nodes dismiss`. It has no state of its own; core/access/exposure owns the records.
package formermanagers

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/exposure"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.FormerManagersServer.
type Server struct {
	skepv1.UnimplementedFormerManagersServer

	state txn.State
}

// New returns a Server on a state.
func New(all replica.State) *Server { return &Server{state: txn.New(all)} }

// DismissFormerManager implements skepv1.FormerManagersServer.
func (f *Server) DismissFormerManager(
	ctx context.Context, req *skepv1.DismissFormerManagerRequest,
) (*skepv1.DismissFormerManagerResponse, error) {
	if err := f.state.Update(ctx, func(tx *store.Tx) error { return exposure.Dismiss(tx, req.GetNode()) }); err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.DismissFormerManagerResponse), nil
}
