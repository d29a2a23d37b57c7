package server

import (
	"context"

	"github.com/moby/moby/api/pkg/authconfig"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployplan"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi"
	"github.com/skep-dev/skep/internal/edge/skepapi"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// WriteService implements deployer.Services. It waits for Start.
func (s *Server) WriteService(ctx context.Context, run *skepv1.Deployment, w *deployplan.Write) (warnings []string, err error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.started:
		return s.api.Load().WriteService(ctx, run, w)
	}
}

// WriteService implements deployer.Services. The permissions and the audit log treat a write like a request for the route
// that does the same.
func (a *API) WriteService(ctx context.Context, run *skepv1.Deployment, w *deployplan.Write) (warnings []string, err error) {
	route := a.Route(map[deployplan.Operation]string{
		deployplan.Create:  "POST /services/create",
		deployplan.Update:  "POST /services/{id}/update",
		deployplan.Refresh: "POST /skep/v1/services/{id}/refresh",
		deployplan.Remove:  "DELETE /services/{id}",
	}[w.Operation])
	ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
	defer cancel()
	err = a.authorizer.Act(ctx, run, route, w.Name, func(ctx context.Context) (err error) {
		warnings, err = a.write(ctx, w)
		return err
	})
	return warnings, wire.FromStatus(err)
}

func (a *API) write(ctx context.Context, w *deployplan.Write) (warnings []string, err error) {
	leader, err := a.own.Manager.Conn()
	if err != nil {
		return nil, err
	}
	if w.Operation == deployplan.Refresh {
		refresh := client.RefreshRequest{RegistryAuth: w.RegistryAuth, Defaults: w.NewDefaults()}
		return nil, skepapi.RefreshService(ctx, leader, w.Service.GetId(), refresh)
	}
	change := dockerapi.ServiceChange{Old: w.Service, Version: w.Service.GetMeta().GetVersion(), Spec: w.Spec}
	if w.RegistryAuth != "" {
		change.Images.Auth, err = authconfig.Decode(w.RegistryAuth)
		if err != nil {
			return nil, model.Wrap(model.Invalid, err, "read the registry credentials")
		}
	}
	_, warnings, err = a.docker.WriteService(ctx, api.NewControlClient(leader), change)
	return warnings, err
}
