package dockerapi

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// gatewayNetwork is Docker's name for the bridge that carries the egress traffic of tasks. In Skep it is an alias
// of the node's default bridge, because scripts look up its addresses by this name.
const gatewayNetwork = "docker_gwbridge"

// withGateway adds that name of the node's own bridge to its networks while the node is in a swarm.
func (a *API) withGateway(list []network.Inspect) []network.Inspect {
	i := slices.IndexFunc(list, func(n network.Inspect) bool { return n.Name == "bridge" })
	if i < 0 || a.swarm.Status().LocalNodeState != swarm.LocalNodeStateActive {
		return list
	}
	n := list[i]
	id := sha256.Sum256([]byte(a.daemon.Facts().ID + "/" + gatewayNetwork))
	n.Name, n.ID, n.Containers = gatewayNetwork, hex.EncodeToString(id[:]), map[string]network.EndpointResource{}
	n.Options = maps.Clone(n.Options)
	delete(n.Options, "com.docker.network.bridge.default_bridge")
	return append(list, n)
}
