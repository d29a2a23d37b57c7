package routes

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// defaultPort is the port of a route that names none, unless the image exposes exactly one.
const defaultPort = 80

// choose returns the network through which routers reach a member of the given ones, or nil. It prefers an encrypted
// network, and then one that is not shared with other teams.
func choose(networks []*api.Network) *api.Network {
	networks = slices.DeleteFunc(networks, func(n *api.Network) bool { // by the spec: a new network is not allocated yet
		return n == nil || cmp.Or(n.GetSpec().GetDriverConfig().GetName(), "overlay") != "overlay" || model.Ingress(n)
	})
	if len(networks) == 0 {
		return nil
	}
	last := func(b bool) int {
		if b {
			return 1
		}
		return 0
	}
	return slices.MinFunc(networks, func(a, b *api.Network) int {
		// Encryption in place must not change the choice: the routers would not be in the other network yet.
		return cmp.Or(last(!netspec.CreatedEncrypted(a))-last(!netspec.CreatedEncrypted(b)),
			last(netspec.Shared(a))-last(netspec.Shared(b)), cmp.Compare(a.GetId(), b.GetId()))
	})
}

// NetworkOf returns the network through which routers reach the new tasks of a service, or nil if it has no overlay
// network.
func NetworkOf(s *store.Snapshot, service *api.Service) *api.Network {
	var list []*api.Network
	for _, a := range model.NetworksOf(service.GetSpec()) {
		list = append(list, s.Whole().Network(a.GetTarget()))
	}
	return choose(list)
}

// addressOf returns the network through which routers reach a task, and its address there, or empty strings.
func addressOf(s *store.Snapshot, t *api.Task) (networkID, address string) {
	var list []*api.Network
	for _, a := range t.GetNetworks() {
		list = append(list, s.Whole().Network(a.GetNetwork().GetId()))
	}
	networkID = choose(list).GetId()
	for _, a := range t.GetNetworks() {
		for _, text := range a.GetAddresses() {
			if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() && a.GetNetwork().GetId() == networkID {
				return networkID, p.Addr().String()
			}
		}
	}
	return "", ""
}

// Networks returns the sorted IDs of the networks in which routers need an address for the service with an ID: that of
// its new tasks, and those of the tasks that have not ended. The service may have been removed.
func Networks(s *store.Snapshot, serviceID string) []string {
	ids := []string{NetworkOf(s, s.Service(serviceID)).GetId()}
	for t := range s.TasksByService(serviceID) {
		if model.HoldsResources(t) {
			id, _ := addressOf(s, t)
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id string) bool { return id == "" })
}

// Links returns the attachments of a node's router, sorted by network ID.
func Links(n *api.Node) []*skepv1.RouterLink {
	var links []*skepv1.RouterLink
	for _, a := range n.GetAttachments() {
		if network := a.GetNetwork(); !model.Ingress(network) && len(a.GetAddresses()) > 0 {
			links = append(links, &skepv1.RouterLink{NetworkId: network.GetId(), NetworkName: model.NameOf(network), Addresses: a.GetAddresses()})
		}
	}
	slices.SortFunc(links, func(a, b *skepv1.RouterLink) int { return cmp.Compare(a.GetNetworkId(), b.GetNetworkId()) })
	return links
}

// Backend is a task of a site that has not ended.
type Backend struct {
	Task *api.Task
	// NetworkID and Address are where routers reach it.
	NetworkID, Address string
	// Port is the port for routes that name none. It is zero if there are no such routes, or until the task's node has
	// reported what the image exposes.
	Port uint32
	// Ports are the known ports of all routes, sorted.
	Ports []uint32
	// Ready is set if the task may get new requests.
	Ready bool
}

// Backends returns a site as routers get it, and its tasks that have not ended, sorted by ID. While an update changes the
// port of a route, that route names none.
func Backends(s *store.Snapshot, site Site) (Site, []Backend) {
	var list []Backend
	var ports map[string]uint32
	site.Routes, ports = portsByTask(s.Whole(), site)
	for t := range s.TasksByService(site.Service.GetId()) {
		b, node := Backend{Task: t}, s.Whole().Node(t.GetNodeId())
		b.NetworkID, b.Address = addressOf(s, t)
		if !model.HoldsResources(t) || b.Address == "" {
			continue
		}
		if site.NeedsPort() {
			b.Port = cmp.Or(ports[t.GetId()], portOf(t, node))
		}
		for _, r := range site.Routes {
			if port := cmp.Or(r.GetPort(), b.Port); port != 0 {
				b.Ports = append(b.Ports, port)
			}
		}
		slices.Sort(b.Ports)
		b.Ports = slices.Compact(b.Ports)
		b.Ready = workload.Routable(t) && node.GetStatus().GetState() != api.NodeStatus_DOWN && (b.Port != 0 || !site.NeedsPort())
		list = append(list, b)
	}
	slices.SortFunc(list, func(a, b Backend) int { return cmp.Compare(a.Task.GetId(), b.Task.GetId()) })
	return site, list
}

// LabeledPorts returns the ports of the routes in a service's labels, for a task whose image exposes one TCP port, or
// zero if it does not. Unlike Backends, it does not know whether the routes are served.
func LabeledPorts(labels map[string]string, exposed uint32) []uint32 {
	spec, _ := Parse(labels) // invalid labels have no routes
	var ports []uint32
	for _, r := range spec.Routes {
		ports = append(ports, cmp.Or(r.GetPort(), exposed, defaultPort))
	}
	return ports
}

// portOf returns a task's port for routes that name none, or zero while its node has yet to report it. Docker Engines
// and older nodes never do.
func portOf(t *api.Task, node *api.Node) uint32 {
	text, reported := t.GetAnnotations().GetLabels()[routespec.ExposedPortLabel]
	if !reported && routespec.HasRouter(node.GetDescription()) {
		return 0
	}
	port, _ := strconv.ParseUint(text, 10, 16) // zero if the image exposes no port or several
	return cmp.Or(uint32(port), defaultPort)
}
