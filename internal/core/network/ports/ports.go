// Package ports lists the ports on which a swarm's own traffic arrives. Services must not publish them: the routing
// mesh or a task would take the port from the daemon. It also reads which addresses a service's ports are bound to.
// The package keeps no state.
package ports

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Default ports. They are reserved even if the swarm uses others, because a new manager or user may need them.
const (
	Manager = 2377
	Users   = 2376
	Gossip  = 7946
)

// ManagerLabel is the engine label that lists a node's ports for cluster management, separated by commas. It is
// absent if the node uses the default port.
const ManagerLabel = "skep.manager-port"

// DaemonLabel is the engine label that lists the ports of a node's web UI and metrics, separated by commas.
const DaemonLabel = "skep.daemon-ports"

// Router is the purpose of the ports that `skep https enable` reserves.
const Router = "the HTTPS router"

// Port is a port of one protocol.
type Port struct {
	Protocol api.PortConfig_Protocol
	Number   uint32
}

// TCP returns a TCP port.
func TCP(number uint32) Port { return Port{api.PortConfig_TCP, number} }

// UDP returns a UDP port.
func UDP(number uint32) Port { return Port{api.PortConfig_UDP, number} }

// Parse returns the port with a number in decimal, and whether that is valid.
func Parse(number string, protocol api.PortConfig_Protocol) (_ Port, ok bool) {
	n, err := strconv.ParseUint(number, 10, 16)
	return Port{protocol, uint32(n)}, err == nil && n > 0
}

// String returns the port as in "2377/tcp".
func (p Port) String() string {
	return fmt.Sprintf("%d/%s", p.Number, strings.ToLower(p.Protocol.String()))
}

// Set maps each reserved port to its purpose, such as "cluster management".
type Set map[Port]string

// Reserved returns the ports that a swarm uses itself. Its cost grows with the number of nodes, networks and users.
func Reserved(s *store.Snapshot) Set { return reserved(s, true) }

// ReservedFor is Reserved for a caller that looks up only some ports. It may omit others.
func ReservedFor(s *store.Snapshot, wanted []Port) Set {
	return reserved(s, slices.ContainsFunc(wanted, func(p Port) bool { return p.Protocol == api.PortConfig_UDP }))
}

// reserved includes the UDP ports of networks if withNetworks is set, which reads all of them.
func reserved(s *store.Snapshot, withNetworks bool) Set {
	const management, usersAPI, encrypted = "cluster management", "the users' API", "encrypted overlay networks"
	s = s.Whole()
	r := Set{
		TCP(Manager): management, TCP(Users): usersAPI, TCP(Gossip): "gossip", UDP(Gossip): "gossip", UDP(netspec.ESPPort): encrypted,
	}
	if https := routes.Settings().Get(s); https.GetEnabled() {
		r[TCP(https.GetHttpPort())], r[TCP(https.GetHttpsPort())] = Router, Router
	}
	for _, u := range users.Users(s) {
		for _, c := range u.GetCertificates() {
			r[TCP(c.GetPort())] = usersAPI
		}
	}
	for n := range s.Nodes() {
		if n.GetRole() != api.NodeRole_MANAGER && n.GetSpec().GetDesiredRole() != api.NodeRole_MANAGER {
			continue // a worker is not trusted to block ports for the whole swarm
		}
		for text := range strings.SplitSeq(n.GetDescription().GetEngine().GetLabels()[ManagerLabel], ",") {
			if port, ok := Parse(text, api.PortConfig_TCP); ok {
				r[port] = management
			}
		}
	}
	if withNetworks {
		for n := range s.Networks() {
			_, number := netspec.Encryption(n)
			r[UDP(uint32(number))] = encrypted
		}
	}
	r[UDP(cmp.Or(s.Cluster().GetVXLANUDPPort(), model.DefaultVXLANPort))] = "overlay networks (VXLAN)"
	delete(r, TCP(0)) // added by certificates and networks that have no port
	delete(r, UDP(0))
	return r
}

// OfUI returns the ports that only admins may publish while the web UI has a name. A server at one of them can obtain
// a certificate for the name, or receives the connections of browsers, whose cookies go to every port.
func OfUI(s *store.Snapshot) []Port {
	https := routes.Settings().Get(s.Whole())
	if https.GetUi() == nil {
		return nil
	}
	list := []Port{TCP(80), TCP(443)}
	if public := TCP(https.GetPublicPort()); public.Number != 0 && !slices.Contains(list, public) {
		list = append(list, public)
	}
	return list
}

// Conflict is a reserved port that a service publishes.
type Conflict struct {
	Port    Port
	Purpose string
}

// String describes the conflict and its fix. The caller names the service.
func (c Conflict) String() string {
	if c.Purpose == Router {
		return fmt.Sprintf("port %s is reserved for %s: use the label skep.https, or publish another port", c.Port, c.Purpose)
	}
	return fmt.Sprintf("port %s is reserved for %s: publish another port", c.Port, c.Purpose)
}

// Conflicts returns the reserved ports that a service publishes, in ingress or host mode.
func (r Set) Conflicts(service *api.Service) []Conflict {
	var out []Conflict
	for _, p := range Published(service) {
		if purpose := r[p]; purpose != "" {
			out = append(out, Conflict{p, purpose})
		}
	}
	return out
}

// Published returns the ports that a service requests or was assigned, without duplicates.
func Published(service *api.Service) []Port {
	var out []Port
	seen := map[Port]bool{}
	for _, c := range slices.Concat(service.GetSpec().GetEndpoint().GetPorts(), service.GetEndpoint().GetPorts()) {
		if p := Of(c); p.Number != 0 && !seen[p] {
			seen[p] = true
			out = append(out, p)
		}
	}
	return out
}
