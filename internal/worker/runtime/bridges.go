package runtime

import (
	"context"

	"github.com/moby/moby/api/types/network"
)

// Bridges manages a node's user-defined networks (driver bridge). All methods may
// be called from any goroutine.
type Bridges interface {
	// CreateBridge makes a network and returns its id, 64 hex digits. Exists "network with
	// name X already exists".
	CreateBridge(ctx context.Context, req network.CreateRequest) (id string, err error)
	// RemoveBridge deletes one. Denied while containers are connected to it.
	RemoveBridge(ctx context.Context, id string) error
	// ListBridges returns all, by name, without their containers.
	ListBridges() []network.Network
	// OwnBridge describes the network that every node has, called bridge.
	OwnBridge() network.Network
	// SwarmNetworks describes the swarm networks that this node's containers are on, and the ingress
	// network, with the fields that managers send to a node. Labels are not included.
	SwarmNetworks() []network.Network
	// Bridge reports whether a request refers to one of the bridge networks.
	Bridge(o OverlayRequest) bool
}
