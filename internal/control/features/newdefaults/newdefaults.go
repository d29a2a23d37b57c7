// Package newdefaults serves `skep nodes defaults`, and sets the label by which a deployment gives an unchanged
// service the swarm's defaults. It has no state of its own; core/releasedefaults owns the record.
package newdefaults

import (
	"context"
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.ReleaseDefaultsServer.
type Server struct {
	skepv1.UnimplementedReleaseDefaultsServer

	state  txn.State
	random io.Reader
}

// New returns a Server that takes IDs from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// GetDefaultsRelease implements skepv1.ReleaseDefaultsServer.
func (d *Server) GetDefaultsRelease(ctx context.Context, req *skepv1.GetDefaultsReleaseRequest) (*skepv1.DefaultsReport, error) {
	s, err := d.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	report := &skepv1.DefaultsReport{Newest: releasedefaults.Newest}
	if report.Release, _ = releasedefaults.Of(s); !req.GetDetails() {
		return report, nil
	}
	if report.Changes = changes(s); !s.Scoped() {
		report.OptIns, report.OldManagers = optIns(s), oldManagers(s)
	}
	return report, nil
}

// SetDefaultsRelease implements skepv1.ReleaseDefaultsServer.
func (d *Server) SetDefaultsRelease(ctx context.Context, req *skepv1.DefaultsRelease) (*skepv1.DefaultsReport, error) {
	featurelevel.Await(ctx, d.state.Unscoped(), feature.LevelRecovery)
	err := d.state.Update(ctx, func(tx *store.Tx) error {
		if err := featurelevel.Require(tx.Snapshot(), feature.LevelRecovery, "the defaults of "+releasedefaults.Newest); err != nil {
			return err
		}
		return releasedefaults.Set(tx, d.random, req.GetRelease())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return d.GetDefaultsRelease(ctx, &skepv1.GetDefaultsReleaseRequest{Details: true})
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
