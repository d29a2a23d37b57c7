package dockerapi

import (
	"context"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Swarm is this daemon's membership in a swarm. Its methods return errors whose text
// goes to the user as it is; their kinds decide the HTTP status.
type Swarm interface {
	// Init makes a new swarm, or with ForceNewCluster a new one of this manager's
	// state, and returns this node's id. The node can be read from the swarm then,
	// with its manager status.
	Init(ctx context.Context, req swarm.InitRequest) (nodeID string, err error)
	// Join enters an existing swarm. It returns when the node is active; after 20 s it
	// returns Unavailable and goes on in the background. A manager that the leader cannot
	// reach fails, unless stayUnreachable is set: it is then a worker until it is reachable.
	Join(ctx context.Context, req swarm.JoinRequest, stayUnreachable bool) error
	// Leave stops this node's tasks and forgets the swarm. Without force a manager refuses.
	Leave(ctx context.Context, force bool) error
	// Unlock gives a locked manager its key.
	Unlock(ctx context.Context, req swarm.UnlockRequest) error
	// UnlockKey returns the key, "SWMKEY-1-…", or "" when autolock is off.
	UnlockKey(ctx context.Context) (string, error)
	// Status is the local part of `docker info`'s swarm block: everything but Nodes,
	// Managers, Cluster and Warnings. It never blocks.
	Status() swarm.Info
}

// Facts are what `docker info` and `docker version` say about the daemon.
type Facts struct {
	// ID identifies the daemon, apart from any swarm.
	ID string
	// Name is the hostname.
	Name string
	// RootDir is the data root.
	RootDir string
	// Version of Skep, the commit it was built from and when (RFC 3339).
	Version, Commit, BuildTime string
	// Labels are the daemon's, "k=v".
	Labels     []string
	Debug      bool
	Registries Registries
	// GenericResources of this node.
	GenericResources []swarm.GenericResource
	// Warnings describe problems with the host, each with its remedy.
	Warnings []string
}

// Registries are what `docker info` says about how this node reaches registries.
type Registries struct {
	// Insecure are trusted without a certificate: hosts and networks. Mirrors are URLs.
	Insecure, Mirrors []string
	// The proxies have no passwords.
	HTTPProxy, HTTPSProxy, NoProxy string
}

// Daemon provides the facts, which may change when the configuration is reloaded.
type Daemon interface{ Facts() Facts }

// Local is what this package needs of the endpoints of one node (containers, images, …),
// to compose answers about the node and the swarm. It may be nil.
type Local interface {
	// Info fills in what `docker info` says about containers, images and the machine.
	Info(ctx context.Context, info *system.Info) error
	// Components are the parts for `docker version` besides the Engine: containerd, runc, …
	Components(ctx context.Context) []system.ComponentVersion
	// Events streams what happens on this node until ctx ends. A subscriber that falls
	// too far behind gets an error.
	Events(ctx context.Context) (<-chan events.Message, <-chan error)
	// Replay returns events of this node since a time, oldest first, as far as remembered.
	Replay(sinceNano int64) []events.Message
	LocalObjects
	LocalNetworks
}

// LocalObjects is the part of Local that is about containers, images, volumes and plugins.
type LocalObjects interface {
	// PluginPrivileges returns what a plugin in a registry needs.
	PluginPrivileges(ctx context.Context, remote string, auth *registry.AuthConfig) (plugin.Privileges, error)
	// Routes are those of the containers, images and volumes.
	Routes() []httpapi.Route
	// HasVolume reports whether this node has a volume with a name.
	HasVolume(ctx context.Context, name string) bool
}

// LocalNetworks is the part of Local that is about networks.
type LocalNetworks interface {
	// Networks lists this node's own networks: bridge, host and none, with the containers on them.
	Networks(ctx context.Context) ([]network.Inspect, error)
	// Connect and Disconnect change the networks of one of this node's containers.
	Connect(ctx context.Context, container string, to network.Inspect, settings *network.EndpointSettings) error
	Disconnect(ctx context.Context, container string, from network.Inspect) error
	// NetworkWarning describes what is probably a mistake in the request for a network of this node.
	NetworkWarning(req network.CreateRequest) string
	// CreateNetwork and RemoveNetwork make and delete networks of this node (driver bridge).
	CreateNetwork(ctx context.Context, req network.CreateRequest) (id string, err error)
	RemoveNetwork(ctx context.Context, n network.Inspect) error
}
