package dockerapi

import (
	"context"
	"net"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
)

// Swarm is this daemon's membership in a swarm. Its methods return errors whose text
// goes to the user as it is; their kinds decide the HTTP status.
type Swarm interface { //nolint:interfacebloat // a method for each route about membership
	// Init makes a new swarm, or with ForceNewCluster a new one of this manager's
	// state, and returns this node's id. The node can be read from the swarm then,
	// with its manager status.
	Init(ctx context.Context, req swarm.InitRequest) (nodeID string, err error)
	// Join enters an existing swarm. It returns when the node is active; after 20 s it
	// returns Unavailable and goes on in the background.
	Join(ctx context.Context, req swarm.JoinRequest) error
	// Leave stops this node's tasks and forgets the swarm. Without force a manager refuses.
	Leave(ctx context.Context, force bool) error
	// Unlock gives a locked manager its key.
	Unlock(ctx context.Context, req swarm.UnlockRequest) error
	// UnlockKey returns the key, "SWMKEY-1-…", or "" when autolock is off.
	UnlockKey(ctx context.Context) (string, error)
	// FindManager gives this node the address of a manager of its swarm and returns that manager's node id.
	FindManager(ctx context.Context, addr string) (nodeID string, err error)
	// Status is the local part of `docker info`'s swarm block: everything but Nodes,
	// Managers, Cluster and Warnings. It never blocks.
	Status() swarm.Info
}

// Manager reaches the swarm's managers from this one. Without a running local manager
// all methods return NotManager's error.
type Manager interface { //nolint:interfacebloat // a method for each service of the leader
	// Control executes on the leader, wherever that is. Its methods' errors carry gRPC
	// statuses. It returns an error of its own only when this node is no manager.
	Control() (api.ControlClient, error)
	// Logs subscribes on the leader.
	Logs() (api.LogsClient, error)
	// Insight asks the leader.
	Insight() (skepv1.InsightClient, error)
	// Networks asks the leader about the networks of all nodes.
	Networks() (skepv1.NetworksClient, error)
	// NetPolicies returns the leader's client for network policies.
	NetPolicies() (skepv1.NetPoliciesClient, error)
	// Tokens returns the leader's client for limited join tokens.
	Tokens() (skepv1.TokensClient, error)
	// Defaults returns the leader's client for default security options.
	Defaults() (skepv1.DefaultsClient, error)
	// Policies returns the leader's client for admission rules.
	Policies() (skepv1.PoliciesClient, error)
	// Consents returns the leader's client for the host access allowed to services.
	Consents() (skepv1.ConsentsClient, error)
	// Users returns the leader's client for user management.
	Users() (skepv1.PeopleClient, error)
	// Limits returns the leader's client for the resource limits of stacks.
	Limits() (skepv1.LimitsClient, error)
	// SlotVolumes returns the leader's client for the placement of slot volumes.
	SlotVolumes() (skepv1.VolumesClient, error)
	// Unlocking returns the leader's client that configures whether managers unlock each other.
	Unlocking() (skepv1.UnlockClient, error)
	// Secrets changes the values of secrets on the leader.
	Secrets() (skepv1.SecretsClient, error)
	// History returns the leader's client for revision history and rollback.
	History() (skepv1.HistoryClient, error)
	// Plans returns the leader's client for deployment plans.
	Plans() (skepv1.PlansClient, error)
	// Images returns the leader's client for images that are in no registry.
	Images() (skepv1.ImagesClient, error)
	// Reach opens a tunnel to the named handler on any node, as tunnel.Open does.
	Reach(ctx context.Context, nodeID, name string) (net.Conn, error)
	// Registries returns the leader's client for registry credentials.
	Registries() (skepv1.RegistriesClient, error)
	// Trust returns the leader's client for image signature rules and signatures.
	Trust() (skepv1.TrustClient, error)
	// Follow returns a cursor over this manager's own copy of the state.
	Follow() (*replica.Cursor, error)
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
	LocalImages
	LocalNetworks
}

// LocalImages is the part of Local that resolves image references.
type LocalImages interface {
	// Distribution asks a registry for an image's descriptor and platforms.
	Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error)
	// LocalImage describes a local image as a registry would, and reports whether it was pulled from one.
	LocalImage(ctx context.Context, ref string) (found *registry.DistributionInspect, pulled bool, err error)
	// PinImage keeps a local image addressable by digest even if its tag moves to another image.
	PinImage(ctx context.Context, ref string) error
	// Signatures fetches an image's signatures from its registry. The reference must have a digest.
	Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error)
	// Login asks a registry whether it accepts credentials; if not, the error is Denied.
	Login(ctx context.Context, auth registry.AuthConfig) (identityToken string, err error)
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

// NotManager is the error of an endpoint that only managers answer, for a node in the
// given state. worker distinguishes a node without manager role (or one that is still joining)
// from a manager that is not up yet.
func NotManager(state swarm.LocalNodeState, worker bool, reason string) error {
	switch {
	case state == swarm.LocalNodeStateInactive:
		return model.Errorf(model.Unavailable, `This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.`)
	case state == swarm.LocalNodeStateLocked:
		return model.Errorf(model.Unavailable, `Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.`)
	case state == swarm.LocalNodeStateError && reason != "":
		return model.Errorf(model.Unavailable, "%s", reason)
	case worker:
		return model.Errorf(model.Unavailable, "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.")
	default:
		return model.Errorf(model.Unavailable, "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.")
	}
}
