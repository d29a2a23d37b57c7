package netpolicy

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// This file explains the paths that need no network in common: the ingress network and each node's local network. Only an
// address leads there, because names do not resolve in them.

// dnsPort is the port at which egress rules exempt a service's own DNS servers.
const dnsPort = 53

// sidePath records that the destination can be reached by address. In a swarm without teams, where nothing is meant to be
// kept apart, the question is whether the services can use each other, so the path is only mentioned.
func (q *question) sidePath(format string, args ...any) {
	if q.byAddress || len(q.owners.Stacks()) > 0 {
		q.yes(format, args...)
		return
	}
	q.no("names do not resolve, but "+format, args...)
}

// overIngress evaluates the ingress network, which all services with ports in the routing mesh share.
func (q *question) overIngress() {
	if len(meshTargets(q.from)) == 0 || len(meshTargets(q.to)) == 0 || q.isolated(q.from) || q.isolated(q.to) {
		return
	}
	guarded := q.inClosed(q.to) || q.owners.Stack(fullName(q.to)) != "" // older nodes limit a team's tasks to these ports
	if !guarded || q.lets(netpolicy.Source{Ports: meshTargets(q.to)}) {
		q.sidePath("both publish ports, so %s reaches the addresses of %s in the ingress network", fullName(q.from), fullName(q.to))
	}
}

// overLocalNetwork evaluates the local network of a node that runs both services.
func (q *question) overLocalNetwork() {
	if q.onNetwork(q.from, "none") || q.onNetwork(q.to, "none") {
		return
	}
	to := q.nodesOf(q.to)
	if q.onNetwork(q.to, "host") || !slices.ContainsFunc(q.nodesOf(q.from), func(n *api.Node) bool { return slices.Contains(to, n) }) {
		return
	}
	guarded := func(s *api.Service) bool {
		return q.isolated(s) || q.inClosed(s) || !q.rules.EgressOf(s.GetSpec().GetAnnotations()).Unrestricted()
	}
	networked := func(s *api.Service) bool {
		return len(meshTargets(s)) > 0 || slices.ContainsFunc(q.networksOf(s), swarmpolicy.Closable)
	}
	if q.onNetwork(q.from, "host") || !guarded(q.from) && !guarded(q.to) && (!networked(q.from) || !networked(q.to)) {
		q.sidePath("they share a node, where %s reaches the addresses of %s in the local network", fullName(q.from), fullName(q.to))
	}
}

// isolated reports whether a service belongs to a team and all its nodes keep it apart.
func (q *question) isolated(s *api.Service) bool {
	return q.owners.Stack(fullName(s)) != "" && !slices.ContainsFunc(q.nodesOf(s), func(n *api.Node) bool {
		return n.GetDescription().GetEngine().GetLabels()[netspec.IsolatesLabel] == ""
	})
}

func (q *question) inClosed(s *api.Service) bool {
	return slices.ContainsFunc(q.networksOf(s), netspec.Closed)
}

func (q *question) onNetwork(s *api.Service, name string) bool {
	return slices.ContainsFunc(q.networksOf(s), func(n *api.Network) bool { return model.NameOf(n) == name })
}

func (q *question) networksOf(s *api.Service) []*api.Network {
	var out []*api.Network
	for _, a := range model.NetworksOf(s.GetSpec()) {
		if n := q.s.Whole().Network(a.GetTarget()); n != nil {
			out = append(out, n)
		}
	}
	return out
}

// nodesOf returns the nodes that run a service.
func (q *question) nodesOf(s *api.Service) []*api.Node {
	var out []*api.Node
	for t := range q.s.TasksByService(s.GetId()) {
		if n := q.s.Node(t.GetNodeId()); orch.Runs(t, n) && !slices.Contains(out, n) {
			out = append(out, n)
		}
	}
	return out
}

// meshTargets returns the ports of a service's containers that the routing mesh leads to.
func meshTargets(s *api.Service) []netpolicy.Port {
	var out []netpolicy.Port
	for _, p := range s.GetEndpoint().GetPorts() {
		if p.GetPublishMode() == api.PortConfig_INGRESS {
			out = append(out, targetOf(p))
		}
	}
	return out
}

// ownResolver reports whether at is a DNS server that the source chose and that is exempt from its egress rules.
func (q *question) ownResolver(at netip.AddrPort) bool {
	own := q.from.GetSpec().GetTask().GetContainer().GetDnsConfig().GetNameservers()
	return at.Port() == dnsPort && slices.Contains(own, at.Addr().String()) && !q.everywhere() && !q.isolated(q.from) &&
		(len(meshTargets(q.from)) > 0 || slices.ContainsFunc(q.networksOf(q.from), swarmpolicy.Closable))
}

// explainAddress evaluates a destination that is given by its address, and by a TCP port unless that is 0.
func (q *question) explainAddress(at netip.AddrPort) error {
	service, network := ownerOf(q.s.Whole(), at.Addr())
	if service == nil || network == nil {
		q.explainEgress(at)
		return nil
	}
	q.to = q.s.Service(service.GetId())
	if q.to == nil {
		return model.Errorf(model.Denied, "address %s belongs to a service outside of your stacks: ask an admin", at.Addr())
	}
	q.byAddress, q.answer.From, q.answer.To = true, fullName(q.from), at.Addr().String()
	if port := uint32(at.Port()); port != 0 {
		q.answer.To, q.ports = at.String(), []netpolicy.Port{{Protocol: netpolicy.TCP, From: port, To: port}}
	}
	where := fmt.Sprintf("it is an address of %s in the network %s", fullName(q.to), model.NameOf(network))
	switch {
	case model.Ingress(network):
		q.no("%s, which leads only from the nodes to published ports", where)
		q.overIngress()
	case slices.Contains(q.networksOf(q.from), network):
		q.within(network)
	default:
		q.no("%s, which %s is not in", where, fullName(q.from))
	}
	return nil
}

// ownerOf returns the service that has an address, as a virtual IP or in a task, and the network of the address.
func ownerOf(s *store.Snapshot, addr netip.Addr) (*api.Service, *api.Network) {
	is := func(text string) bool {
		p, err := netip.ParsePrefix(text)
		return err == nil && p.Addr() == addr.Unmap()
	}
	for service := range s.Services() {
		for _, v := range service.GetEndpoint().GetVirtualIps() {
			if is(v.GetAddr()) {
				return service, s.Network(v.GetNetworkId())
			}
		}
	}
	for t := range s.Tasks() {
		for _, a := range t.GetNetworks() {
			if t.GetStatus().GetState() <= api.TaskState_RUNNING && slices.ContainsFunc(a.GetAddresses(), is) {
				return s.Service(t.GetServiceId()), s.Network(a.GetNetwork().GetId())
			}
		}
	}
	return nil, nil
}
