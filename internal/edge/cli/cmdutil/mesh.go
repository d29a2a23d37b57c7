package cmdutil

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// InRoutingMesh reports whether a service has a port in the routing mesh. All nodes then probe each other.
func InRoutingMesh(s swarm.Service) bool {
	return slices.ContainsFunc(s.Endpoint.Ports, func(p swarm.PortConfig) bool { return p.PublishMode == swarm.PortConfigPublishModeIngress })
}
