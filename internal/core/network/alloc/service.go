package alloc

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/reason"
)

const maxPort = 65535

// setService updates the State with the stored record of a service.
func (s *State) setService(id string, stored *api.Service) {
	var now []claim
	for _, p := range stored.GetEndpoint().GetPorts() {
		if pool := s.ports[p.GetProtocol()]; pool != nil && p.GetPublishedPort() != 0 {
			now = append(now, claim{pool, uint64(p.GetPublishedPort())})
		}
	}
	for _, v := range stored.GetEndpoint().GetVirtualIps() {
		if n := s.networks[v.GetNetworkId()]; n != nil {
			now = append(now, n.addresses(v.GetAddr())...)
		}
	}
	s.setClaims(owner{model.Services, id}, now)
}

// Service returns the edited copy of a service whose endpoint does not match its spec and its tasks,
// or nil when there is nothing to do. The error is a *BlockedError.
func (s *State) Service(v *api.Service, tasks ...*api.Task) (*api.Service, error) {
	spec := v.GetSpec().GetEndpoint()
	if spec == nil {
		spec = &api.EndpointSpec{}
	}
	want := &api.Endpoint{Spec: spec}
	g := &grant{State: s, owner: owner{model.Services, v.GetId()}, service: model.NameOf(v)}
	err := g.publish(v, want)
	if err == nil && spec.GetMode() == api.EndpointSpec_VIP {
		err = g.virtual(v, want)
	}
	if err != nil {
		g.undo(0)
		return nil, err
	}
	for _, n := range s.leaving(v, tasks) {
		// An entry without an address still keeps the service's name and policy in the network.
		if spec.GetMode() != api.EndpointSpec_VIP || g.virtualIn(n, v, want) != nil {
			want.VirtualIps = append(want.VirtualIps, &api.Endpoint_VirtualIP{NetworkId: n.record.GetId()})
		}
	}
	g.keep()
	have := v.GetEndpoint()
	// A service that needs neither ports nor addresses is left unchanged, so that a client that has just read it can
	// update it without a version conflict.
	needsNone := len(want.GetPorts()) == 0 && len(want.GetVirtualIps()) == 0
	if have == nil && needsNone || have != nil && proto.Equal(want, have) {
		return nil, nil //nolint:nilnil // documented
	}
	v = model.Clone(v)
	v.Endpoint = model.Clone(want)
	return v, nil
}

// leaving returns the overlay networks that a service's spec no longer names, but that an update has yet to move tasks
// out of.
func (s *State) leaving(v *api.Service, tasks []*api.Task) (list []*network) {
	seen := map[*network]bool{nil: true, s.networks[s.ingress]: true}
	for _, a := range model.NetworksOf(v.GetSpec()) {
		seen[s.find(a.GetTarget())] = true
	}
	for _, t := range tasks {
		if t.GetDesiredState() > api.TaskState_RUNNING {
			continue
		}
		for _, a := range t.GetNetworks() {
			if n := s.networks[a.GetNetwork().GetId()]; !seen[n] && n.overlay() {
				seen[n], list = true, append(list, n)
			}
		}
	}
	slices.SortFunc(list, func(a, b *network) int { return strings.Compare(a.record.GetId(), b.record.GetId()) })
	return list
}

// publish assigns a service's published ports in ingress mode: first the requested numbers, then those that it had
// before, then any free ones.
func (g *grant) publish(v *api.Service, want *api.Endpoint) error {
	given := make(map[claim]bool)
	own := make(map[claim]uint32) // as has counts them, which would search all claims for each port of a range
	for _, c := range g.claims[g.owner] {
		own[c]++
	}
	for _, wanted := range want.GetSpec().GetPorts() {
		p := model.Clone(wanted)
		want.Ports = append(want.Ports, p)
		if p.GetPublishedPort() == 0 {
			continue
		}
		pool, port := g.ports[p.GetProtocol()], uint64(p.GetPublishedPort())
		c := claim{pool, port}
		switch ingress := p.GetPublishMode() == api.PortConfig_INGRESS; {
		case pool == nil:
			return blocked(Ports, "port %d: unknown protocol %d", p.GetTargetPort(), p.GetProtocol())
		case ingress && (port > maxPort || pool.held[port] > own[c]):
			return blocked(Ports, "port %d/%s is published by another service: unpublish it there, or publish this service on another port",
				port, protocolOf(p))
		case own[c] == 0:
			pool.hold(port)
			g.added, g.taken, own[c] = append(g.added, c), append(g.taken, false), 1
		}
		given[c] = true
	}
	var reserved ports.Set // read when the first port is assigned
	for _, p := range want.GetPorts() {
		pool := g.ports[p.GetProtocol()]
		if pool == nil || p.GetPublishedPort() != 0 || p.GetPublishMode() != api.PortConfig_INGRESS {
			continue
		}
		n, ok := g.former(v, p, pool, given)
		if !ok {
			if reserved == nil && g.Reserved != nil {
				reserved = g.Reserved()
			}
			n, ok = g.takeIf(pool, func(n uint64) bool { return reserved[ports.Port{Protocol: p.GetProtocol(), Number: uint32(n)}] == "" })
		}
		if !ok {
			return blocked(Ports, "all ports from %d to %d are published for %s: choose a free port with --publish published=PORT, "+
				"or remove services that publish ports", firstDynamic, lastDynamic, protocolOf(p))
		}
		given[claim{pool, n}] = true
		p.PublishedPort = uint32(n)
	}
	return nil
}

func protocolOf(p *api.PortConfig) string { return strings.ToLower(p.GetProtocol().String()) }

// former returns the number that was previously assigned to a dynamic port, unless another of the service's ports has
// it now.
func (g *grant) former(v *api.Service, p *api.PortConfig, pool *pool, given map[claim]bool) (uint64, bool) {
	for _, old := range v.GetEndpoint().GetPorts() {
		n := uint64(old.GetPublishedPort())
		isSamePort := old.GetName() == p.GetName() && old.GetProtocol() == p.GetProtocol() &&
			old.GetTargetPort() == p.GetTargetPort() && old.GetPublishMode() == p.GetPublishMode()
		if n != 0 && isSamePort && !given[claim{pool, n}] && g.want(pool, n) {
			return n, true
		}
	}
	return 0, false
}

// virtual allocates a service's virtual IP in each of its networks.
func (g *grant) virtual(v *api.Service, want *api.Endpoint) error {
	var networks []*network
	if model.PublishesIngress(v.GetSpec()) {
		n, err := g.mesh()
		if err != nil {
			return err
		}
		networks = append(networks, n)
	}
	attached, err := g.attached(model.NetworksOf(v.GetSpec()))
	if err != nil {
		return err
	}
	for _, n := range append(networks, attached...) {
		if !n.overlay() {
			continue
		}
		if err := g.virtualIn(n, v, want); err != nil {
			return err
		}
	}
	return nil
}

// virtualIn allocates a service's virtual IPs in one network.
func (g *grant) virtualIn(n *network, v *api.Service, want *api.Endpoint) error {
	present := make([]string, 0, 2)
	for _, vip := range v.GetEndpoint().GetVirtualIps() {
		if vip.GetNetworkId() == n.record.GetId() {
			present = append(present, vip.GetAddr())
		}
	}
	addrs, err := g.addresses(n, present)
	if err != nil {
		return err
	}
	for _, a := range addrs {
		want.VirtualIps = append(want.VirtualIps, &api.Endpoint_VirtualIP{NetworkId: n.record.GetId(), Addr: a})
	}
	return nil
}

// mesh returns the ingress network.
func (s *State) mesh() (*network, error) {
	n := s.networks[s.ingress]
	if n == nil {
		return nil, blocked(AnyNetwork,
			"there is no ingress network for ports published in ingress mode: create one with `docker network create --driver overlay "+
				"--ingress ingress`, or publish with mode=host")
	}
	return n, n.wait()
}

// wait returns why a network cannot be used yet.
func (n *network) wait() error {
	switch {
	case n.ready():
		return nil
	case n.failed != nil && !n.reserved:
		return &BlockedError{On: n.record.GetId(), Text: n.failed.Text}
	default:
		return &BlockedError{On: n.record.GetId()}
	}
}

// attached returns the networks that a spec names, each once.
func (s *State) attached(configs []*api.NetworkAttachmentConfig) ([]*network, error) {
	var out []*network
	seen := make(map[*network]bool, len(configs))
	for _, c := range configs {
		n := s.find(c.GetTarget())
		if n == nil {
			return nil, blocked(AnyNetwork, "network %s not found", c.GetTarget())
		}
		if err := n.wait(); err != nil {
			return nil, err
		}
		if !seen[n] {
			seen[n] = true
			out = append(out, n)
		}
	}
	return out, nil
}

// addresses returns the claims of an address in the network.
func (n *network) addresses(cidr string) []claim {
	if p, err := netip.ParsePrefix(cidr); err == nil {
		for _, sub := range n.subnets {
			if v, ok := sub.number(p.Addr()); ok {
				return []claim{{sub.pool, v}}
			}
		}
	}
	return nil
}

// addresses allocates one address for each of a network's address families. The addresses in present, which the owner
// already has or requests, are kept if possible.
func (g *grant) addresses(n *network, present []string) ([]string, error) {
	var out []string
	before, joined := len(g.added), g.joined
	for _, family := range []api.IPAMConfig_AddressFamily{api.IPAMConfig_IPV4, api.IPAMConfig_IPV6} {
		if !n.has(family) {
			continue
		}
		cidr := g.kept(n, family, present)
		if cidr == "" && family == api.IPAMConfig_IPV4 {
			if err := g.checkShare(n); err != nil {
				return nil, err
			}
			joined = append(joined, n)
		}
		if cidr == "" {
			cidr = g.any(n, family)
		}
		if cidr == "" {
			g.undo(before)
			return nil, n.exhausted(family)
		}
		out = append(out, cidr)
	}
	g.joined = joined
	return out, nil
}

func (n *network) has(family api.IPAMConfig_AddressFamily) bool {
	for _, sub := range n.subnets {
		if sub.family() == family {
			return true
		}
	}
	return false
}

// kept returns the first of the present addresses that the owner may have.
func (g *grant) kept(n *network, family api.IPAMConfig_AddressFamily, present []string) string {
	for _, text := range present {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			continue
		}
		for _, sub := range n.subnets {
			if v, ok := sub.number(p.Addr()); ok && sub.family() == family && g.want(sub.pool, v) {
				return sub.cidr(v)
			}
		}
	}
	return ""
}

// any allocates an address from the first subnet that has a free one.
func (g *grant) any(n *network, family api.IPAMConfig_AddressFamily) string {
	for _, sub := range n.subnets {
		if sub.family() != family {
			continue
		}
		if v, ok := g.take(sub.pool); ok {
			return sub.cidr(v)
		}
	}
	return ""
}

func (n *network) exhausted(family api.IPAMConfig_AddressFamily) error {
	var names []string
	used := 0
	for _, sub := range n.subnets {
		if sub.family() == family {
			names = append(names, sub.prefix.String())
			used += len(sub.held)
		}
	}
	return &BlockedError{
		On: n.record.GetId(), Reason: reason.Reason{Codes: []reason.Code{reason.NoFreeAddress}, Subject: nameOf(n.record)},
		Text: fmt.Sprintf("network %s has no free address left in %s (%d in use): "+
			"stop tasks that use it, or use a network with a larger --subnet", nameOf(n.record), strings.Join(names, ", "), used),
	}
}
