// Package disks serves `skep disk auto-prune`: it reads and writes the setting in the swarm's state, and has no state of
// its own. Removing the images is left to the nodes, which get the setting from control/copier when space is low.
package disks

import (
	"context"
	"io"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.DisksServer.
type Server struct {
	skepv1.UnimplementedDisksServer

	state  txn.State
	random io.Reader
}

// New returns a Server that takes IDs from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// GetAutoPrune implements skepv1.DisksServer.
func (d *Server) GetAutoPrune(ctx context.Context, _ *skepv1.GetAutoPruneRequest) (*skepv1.AutoPrune, error) {
	s, err := d.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	on, _ := imagecopies.AutoPrune(s)
	return &skepv1.AutoPrune{On: on}, nil
}

// SetAutoPrune implements skepv1.DisksServer.
func (d *Server) SetAutoPrune(ctx context.Context, req *skepv1.AutoPrune) (*skepv1.AutoPrune, error) {
	err := d.state.Update(ctx, func(tx *store.Tx) error {
		return imagecopies.SetAutoPrune(tx, d.random, req.GetOn())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.AutoPrune{On: req.GetOn()}, nil
}
