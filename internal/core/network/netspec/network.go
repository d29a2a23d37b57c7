package netspec

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// PredefinedNetworks returns the names of the local networks that every node has, as in Docker.
func PredefinedNetworks() []string { return []string{"bridge", "host", "none"} }

// PredefinedNetwork reports whether name is reserved for a predefined network.
func PredefinedNetwork(name string) bool { return slices.Contains(PredefinedNetworks(), name) }

// NodeDrivers returns the drivers of node-local networks.
func NodeDrivers() []string { return []string{"bridge", "ipvlan", "macvlan"} }

// SharedLabel is the network label that, if "true", lets services of all stacks use the network, regardless of the
// scope of the users who create them.
const SharedLabel = "skep.shared"

// Shared reports whether every scope may use a network: a predefined network, the ingress network, or one that an
// administrator has shared.
func Shared(n *api.Network) bool {
	a := n.GetSpec().GetAnnotations()
	return model.Ingress(n) || PredefinedNetwork(a.GetName()) || a.GetLabels()[SharedLabel] == "true"
}

// predefinedLabel marks the swarm's copies of the networks that every node has.
const predefinedLabel = "com.docker.swarm.predefined"

// MarkedPredefined reports whether n is the swarm's record of a network that every node has.
func MarkedPredefined(n *api.Network) bool {
	return n.GetSpec().GetAnnotations().GetLabels()[predefinedLabel] == "true"
}

// Unshared returns the reason why Docker Engines cannot join a Skep overlay network, or "" if they can.
func Unshared(n *api.Network) string {
	switch {
	case Encrypted(n):
		return "is encrypted" // with pairwise keys between Skep nodes
	case slices.ContainsFunc(n.GetIpam().GetConfigs(), func(c *api.IPAMConfig) bool { return strings.Contains(c.GetSubnet(), ":") }):
		return "has IPv6"
	}
	return ""
}

// AddressesReleased reports whether a task will not use its addresses any more.
func AddressesReleased(t *api.Task) bool {
	return t.GetDesiredState() > api.TaskState_RUNNING && t.GetStatus().GetState() > api.TaskState_RUNNING
}

// GivenUpSuffix is appended to the task ID in the endpoints of a task that is given up. To the nodes, its addresses have
// then changed their owner, so they reset its connections. They keep forwarding to it, because its node may have lost only
// its daemon, and still send it requests.
const GivenUpSuffix = "/given-up"
