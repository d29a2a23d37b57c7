package model

import (
	"slices"

	"github.com/skep-dev/skep/api"
)

// PredefinedNetworks returns the names of the networks that every node has for itself, as with Docker.
func PredefinedNetworks() []string { return []string{"bridge", "host", "none"} }

// PredefinedNetwork reports whether every node has a network of this name. No other may have it.
func PredefinedNetwork(name string) bool { return slices.Contains(PredefinedNetworks(), name) }

// NodeDrivers returns the drivers of networks that each node makes by itself.
func NodeDrivers() []string { return []string{"bridge", "ipvlan", "macvlan"} }

// SharedLabel on a network of the swarm, with the value "true", lets the services of all stacks use it,
// whatever scope their makers have.
const SharedLabel = "skep.shared"

// Shared reports whether all may use a network: those that every node has, the routing mesh's, and those
// that an administrator shares.
func Shared(n *api.Network) bool {
	a := n.GetSpec().GetAnnotations()
	return Ingress(n) || PredefinedNetwork(a.GetName()) || a.GetLabels()[SharedLabel] == "true"
}

// NoFreeAddress follows a network's name in the error of a task that waits for an address in it.
const NoFreeAddress = "has no free address left"
