// Package reach serves the containers of a node's tasks to the swarm's managers: the part of the
// node's own Docker API that looks into containers and works in them, over a tunnel.
//
// It also serves the files of the node's volumes and the usage of its disk.
//
// Each tunnel carries one request. The manager that received it has already authorized the
// caller; this side checks only that it targets a task. The package keeps no state.
package reach

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// The names of the tunnel handlers of Server and NodeServer.
const (
	Handler     = "containers"
	NodeHandler = "node"
)

// Engine is what this package asks of the node's container runtime.
type Engine interface {
	Inspect(ctx context.Context, id string) (*container.InspectResponse, error)
	ExecInspect(ctx context.Context, execID string) (*container.ExecInspectResponse, error)
}

// Server returns what serves the tunnels of managers. routes are the node's own.
func Server(engine Engine, routes []httpapi.Route, version string, log *slog.Logger) tunnel.Handler {
	handler := router(engine, routes, version, log)
	return func(_ context.Context, c *tunnel.Conn) error { return serve(c, handler) }
}

// NodeServer is like Server for routes that concern the node's volumes and disk, and that exist only for managers.
func NodeServer(routes []httpapi.Route, version string, log *slog.Logger) tunnel.Handler {
	handler := httpapi.NewRouter(httpapi.Config{ServerVersion: version, Log: log})
	handler.Add(routes...)
	return func(_ context.Context, c *tunnel.Conn) error { return serve(c, handler) }
}

// router returns the node's own routes, restricted to those marked Remote and to task containers.
func router(engine Engine, routes []httpapi.Route, version string, log *slog.Logger) *httpapi.Router {
	gate := func(r *http.Request, route *httpapi.Route) (*http.Request, func(int, error), error) {
		if !route.Remote {
			return r, nil, model.Errorf(model.Denied, "%s is not supported for containers on other nodes", route.Pattern)
		}
		return r, nil, aboutTask(r, engine)
	}
	r := httpapi.NewRouter(httpapi.Config{ServerVersion: version, Log: log, Gate: gate})
	r.Add(routes...)
	return r
}

// aboutTask refuses a request that is not about a container of a task.
func aboutTask(r *http.Request, engine Engine) error {
	id := r.PathValue("name")
	if exec := r.PathValue("id"); exec != "" {
		e, err := engine.ExecInspect(r.Context(), exec)
		if err != nil {
			return err
		}
		id = e.ContainerID
	}
	c, err := engine.Inspect(r.Context(), id)
	if err != nil {
		return err
	}
	if c.Config == nil {
		return docker.NoSuchContainer(id)
	}
	if _, task := c.Config.Labels[model.TaskLabel]; !task {
		return docker.NoSuchContainer(id)
	}
	return nil
}

// serve answers one request and returns when its connection is closed.
func serve(c net.Conn, handler http.Handler) error {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second}
	server.SetKeepAlivesEnabled(false) // prevents a second request that the manager did not authorize
	if err := server.Serve(httpapi.Single(c)); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}
