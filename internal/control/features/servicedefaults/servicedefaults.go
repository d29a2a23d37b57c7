// Package servicedefaults sets the label by which a deployment gives an unchanged service its defaults. It has no state.
package servicedefaults

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.ReleaseDefaultsServer.
type Server struct {
	skepv1.UnimplementedReleaseDefaultsServer

	state txn.State
}

// New returns a Server.
func New(all replica.State) *Server {
	return &Server{state: txn.New(all)}
}

// SetServiceDefaults implements skepv1.ReleaseDefaultsServer.
func (d *Server) SetServiceDefaults(
	ctx context.Context, req *skepv1.SetServiceDefaultsRequest,
) (*skepv1.SetServiceDefaultsResponse, error) {
	if err := releasedefaults.CheckLabel(req.GetValue()); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := d.state.Update(ctx, func(tx *store.Tx) error {
		old, err := txn.Lookup[*api.Service](tx.Snapshot(), model.Services, req.GetServiceId())
		if err != nil {
			return err
		}
		spec := releasedefaults.WithLabel(old.GetSpec(), req.GetValue())
		if spec == old.GetSpec() {
			return nil
		}
		service := model.Clone(old)
		service.Spec = spec
		return tx.Update(service)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.SetServiceDefaultsResponse), nil
}
