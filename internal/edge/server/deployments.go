package server

import (
	"context"

	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/edge/deployer"
)

// RunDeployments runs the deployments in the leader's state through the API until ctx ends. It waits for Start.
func (s *Server) RunDeployments(ctx context.Context, state replica.State, logs *deploylogs.Store) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.started:
	}
	return deployer.Deployer{State: state, API: *s.api.Load(), Logs: logs, Log: s.cfg.Log}.Run(ctx)
}
