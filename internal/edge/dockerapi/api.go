package dockerapi

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
	"github.com/skep-dev/skep/internal/edge/swarmlogs"
)

// infoTimeout bounds how long `docker info`, which many commands call first, waits for the leader.
const infoTimeout = 2 * time.Second

// Config holds the dependencies and settings of an API.
type Config struct {
	// Daemon, Swarm, Manager and Images must be set.
	Daemon  Daemon
	Swarm   Swarm
	Manager cluster.Manager
	Images  *imageresolve.Resolver
	// Local provides this node's containers and images. It may be nil.
	Local Local
	// Experimental is reported to clients.
	Experimental bool
	Log          *slog.Logger
}

// API serves the Docker Engine API of one daemon.
type API struct {
	daemon  Daemon
	swarm   Swarm
	manager cluster.Manager
	images  *imageresolve.Resolver
	local   Local
	log     *slog.Logger
	config  Config
	// execs are the locations of those on other nodes. attached has the authz.Revoked of those that users are attached to.
	execs    execs[place]
	attached execs[context.Context]
	history  swarmHistory
	logs     *swarmlogs.Reader
}

// New returns an API.
func New(config Config) *API {
	return &API{
		daemon: config.Daemon, swarm: config.Swarm, manager: config.Manager, images: config.Images, local: config.Local,
		log: config.Log, config: config, logs: swarmlogs.New(config.Manager),
	}
}

// Routes returns all routes of the Docker Engine API.
func (a *API) Routes() []httpapi.Route {
	var ofNode []httpapi.Route
	if a.local != nil {
		ofNode = a.local.Routes()
	}
	for i, route := range ofNode {
		route.Handler = a.withClusterVolumes(route)
		ofNode[i].Handler, ofNode[i].Annotate = redactResponse(route.Pattern, a.elsewhere(route)), a.annotateElsewhere(route)
	}
	a.guardExecs(ofNode)
	a.guardBuilds(ofNode)
	return slices.Concat(
		a.systemRoutes(), a.swarmRoutes(), a.nodeRoutes(), a.serviceRoutes(), a.taskRoutes(), a.payloadRoutes(), a.networkRoutes(),
		a.clusterVolumeRoutes(), a.debugRoutes(), ofNode, unsupportedRoutes())
}

// onLeader returns a handler that only managers serve. The context of h ends with the request or after
// cluster.RequestTimeout.
func (a *API) onLeader(h func(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		c, err := cluster.Control(a.manager)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
		defer cancel()
		return h(ctx, c, w, r)
	}
}
