package netmap

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// wishes holds the network policy that a service declares. The sources are parsed from the labels.
type wishes struct {
	labels  [3]string
	sources []netpolicy.Source
	// oneOffOf is the service whose access a one-off command has. It never changes.
	oneOffOf string
}

// wishesOf parses a service's labels. An invalid label was written by a manager that does not support
// it, and allows no sources.
func wishesOf(a *api.Annotations, owners teams.Owners) wishes {
	w := wishes{labels: [3]string{owners.StackOf(a), a.GetLabels()[netspec.ReachLabel], a.GetLabels()[netspec.EgressLabel]}}
	w.oneOffOf = workload.OneOffOf(a)
	if sources, err := netpolicy.ParseSources(w.labels[1], w.labels[0]); err == nil {
		w.sources = sources
	}
	return w
}

// egress returns the effective egress policy of a service.
func (m *Map) egress(s *service) netpolicy.Egress {
	return m.policies.rules.EgressOf(&api.Annotations{
		Name: s.record.GetName(), Labels: map[string]string{netspec.EgressLabel: s.wishes.labels[2]},
	})
}

// policies indexes the policies of all services, so that a change only recomputes those that refer to the service.
type policies struct {
	// records holds the policies sent to nodes, by service ID.
	records map[string]*skepv1.ServicePolicy
	// running counts the tasks that are on nodes, by service ID.
	running map[string]*running
	// gone holds removed services whose tasks are still stopping. Those tasks keep the service's access
	// so that they can finish their work.
	gone map[string]*service
	// named and stacks index service IDs by name, and by each stack that the name may belong to.
	named, stacks map[string]map[string]bool
	// naming indexes service IDs by the sources that they allow.
	naming map[netpolicy.Peer]map[string]bool
	// routed holds the ports at which HTTPS routers connect, by service ID.
	routed map[string][]uint32
	// rules are the egress rules set by an administrator.
	rules netpolicy.Rules
	// owners says which services belong to teams.
	owners teams.Owners
	// resources are those that the rules are made from, by ID.
	resources map[string]*api.Resource
}

// running counts a service's tasks by node, and holds the service annotations from one of them.
type running struct {
	on      map[string]int
	service *api.Annotations
}

func newPolicies() policies {
	return policies{
		records: map[string]*skepv1.ServicePolicy{}, running: map[string]*running{}, gone: map[string]*service{},
		named: map[string]map[string]bool{}, stacks: map[string]map[string]bool{}, naming: map[netpolicy.Peer]map[string]bool{},
		resources: map[string]*api.Resource{}, routed: map[string][]uint32{},
	}
}

// index adds a service's name and allowed sources to the indexes, or removes them if on is false.
func (p *policies) index(id string, s *service, on bool) {
	name := s.record.GetName()
	mark(p.named, name, id, on)
	if of := s.wishes.oneOffOf; of != "" {
		mark(p.named, of, id, on)
	}
	for _, stack := range stackname.Candidates(name) {
		mark(p.stacks, stack, id, on)
	}
	for _, source := range s.wishes.sources {
		mark(p.naming, source.Peer, id, on)
	}
}

func mark[K comparable](index map[K]map[string]bool, key K, id string, on bool) {
	switch {
	case on && index[key] == nil:
		index[key] = map[string]bool{id: true}
	case on:
		index[key][id] = true
	default:
		delete(index[key], id)
		if len(index[key]) == 0 {
			delete(index, key)
		}
	}
}

// concerned returns the services whose policies may refer to a service: itself, and those that allow it.
func (p *policies) concerned(id string, s *service) []string {
	out, name := []string{id}, s.record.GetName()
	if of := s.wishes.oneOffOf; of != "" {
		out = slices.AppendSeq(out, maps.Keys(p.naming[netpolicy.Peer{Service: of}]))
	}
	out = slices.AppendSeq(out, maps.Keys(p.naming[netpolicy.Peer{Service: name}]))
	for _, stack := range stackname.Candidates(name) {
		out = slices.AppendSeq(out, maps.Keys(p.naming[netpolicy.Peer{Stack: stack}]))
	}
	return out
}

// meant returns the sorted IDs of the services that w selects.
func (m *Map) meant(w netpolicy.Peer) []string {
	p := &m.policies
	if w.Service != "" {
		return sortedKeys(p.named[w.Service])
	}
	return slices.DeleteFunc(sortedKeys(p.stacks[w.Stack]), func(id string) bool {
		return !w.Matches(p.owners, cmp.Or(m.services[id], p.gone[id]).record.GetName())
	})
}

// retire keeps a removed service in gone while it has tasks, and deletes it afterwards. If gone changed,
// it returns the services whose policies may refer to it.
func (p *policies) retire(id string, there bool) []string {
	known, tasks := p.gone[id], p.running[id]
	switch keep := !there && tasks != nil; {
	case keep && known == nil:
		known = &service{
			record: &skepv1.BalancedService{Id: id, Name: tasks.service.GetName()},
			wishes: wishes{labels: [3]string{2: tasks.service.GetLabels()[netspec.EgressLabel]}},
		}
		p.gone[id] = known
		p.index(id, known, true)
	case !keep && known != nil:
		delete(p.gone, id)
		p.index(id, known, false)
	default:
		return nil
	}
	return p.concerned(id, known)
}

// runs reports whether a node has tasks of a service.
func (p *policies) runs(id, node string) bool {
	return p.running[id] != nil && p.running[id].on[node] > 0
}

// ran updates the counts when a task arrives on a node or leaves it. The node needs the service's policy
// from the arrival of the first task until the last one leaves.
func (m *Map) ran(old, t *api.Task) []Notice {
	was, is := old.GetServiceId() != "" && model.HoldsResources(old), t.GetServiceId() != "" && model.HoldsResources(t)
	if was == is {
		return nil
	}
	if was {
		t = old
	}
	id, node := t.GetServiceId(), t.GetNodeId()
	knew := m.needs(node, m.policies.records[id])
	r := m.policies.running[id]
	if r == nil {
		r = &running{on: map[string]int{}, service: t.GetServiceAnnotations()}
		m.policies.running[id] = r
	}
	if is {
		r.on[node]++
	} else {
		r.on[node]--
	}
	if r.on[node] <= 0 {
		delete(r.on, node)
	}
	if len(r.on) == 0 {
		delete(m.policies.running, id)
	}
	out := m.decide(m.policies.retire(id, m.services[id] != nil))
	if m.needs(node, m.policies.records[id]) != knew {
		out = append(out, Notice{node, Key{Kind: Policy, ID: id}})
	}
	return out
}

// decide recomputes the policies of services. For each changed policy it notifies the nodes that run the service's
// tasks or share a closed network with it, because the allowed sources also determine which replies they accept.
func (m *Map) decide(services []string) []Notice {
	slices.Sort(services)
	var out []Notice
	for _, id := range slices.Compact(services) {
		if id == "" { // the policy of standalone containers does not depend on any service
			continue
		}
		record, known := m.policyRecord(id), m.policies.records[id]
		isUnchanged := record == nil && known == nil || record != nil && known != nil && proto.Equal(known, record)
		if isUnchanged {
			continue
		}
		nodes := map[string]bool{}
		m.addAudience(nodes, known)
		if delete(m.policies.records, id); record != nil {
			m.policies.records[id] = record
			m.addAudience(nodes, record)
		}
		for node := range nodes {
			out = append(out, Notice{node, Key{Kind: Policy, ID: id}})
		}
	}
	return out
}

// addAudience adds the nodes that receive policy r to nodes. The policy may be nil.
func (m *Map) addAudience(nodes map[string]bool, r *skepv1.ServicePolicy) {
	if running := m.policies.running[r.GetServiceId()]; running != nil {
		for node := range running.on {
			nodes[node] = true
		}
	}
	for _, s := range r.GetSources() {
		if n := m.networks[s.GetNetworkId()]; n != nil && s.GetServiceId() == r.GetServiceId() { // once for each closed network
			for node := range n.members {
				nodes[node] = true
			}
		}
	}
}

// needs reports whether a node needs a policy.
func (m *Map) needs(node string, r *skepv1.ServicePolicy) bool {
	switch {
	case r == nil:
		return false
	case r.GetServiceId() == "" || m.policies.runs(r.GetServiceId(), node):
		return true
	}
	return slices.ContainsFunc(r.GetSources(), func(s *skepv1.AllowedSource) bool {
		return s.GetServiceId() == r.GetServiceId() && m.concerns(s.GetNetworkId(), node)
	})
}

// putPolicy stores the administrator's rules. They affect all services. A swarm-wide rule also affects
// standalone containers, whose policy has an empty ID and is sent to all nodes.
func (m *Map) putPolicy() []Notice {
	var p *skepv1.SwarmNetPolicy
	for _, r := range m.policies.resources {
		if r.GetKind() == model.NetPolicyKind {
			p = netspec.NetPolicyOf(r)
		}
	}
	owners := teams.Read(maps.Values(m.policies.resources))
	rules := netpolicy.RulesOf(p, owners)
	if m.policies.rules.Equal(rules) && m.policies.owners.Equal(owners) {
		return nil
	}
	m.policies.rules = rules
	out := m.putOwners(owners)
	out = append(out, m.decide(append(sortedKeys(m.services), sortedKeys(m.policies.gone)...))...)
	loose := egressRecord(rules.Of(""))
	if proto.Equal(loose, m.policies.records[""].GetOutward()) {
		return out
	}
	if delete(m.policies.records, ""); loose != nil {
		m.policies.records[""] = &skepv1.ServicePolicy{Outward: loose}
	}
	for id := range m.nodes {
		out = append(out, Notice{id, Key{Kind: Policy}})
	}
	return out
}

// putOwners stores the teams, and rebuilds the records of services and endpoints, whose names depend on them.
func (m *Map) putOwners(owners teams.Owners) []Notice {
	if m.policies.owners.Equal(owners) {
		return nil
	}
	m.policies.owners = owners
	var out []Notice
	for _, id := range sortedKeys(m.services) {
		out = append(out, m.putService(id, m.services[id].stored)...)
	}
	for _, n := range m.nodes {
		for id, t := range n.tasks {
			out = append(out, m.setEndpoints(id, endpoints(t, n, owners))...)
		}
	}
	return out
}

// policyRecord builds the policy of a service. It returns nil if neither inbound nor egress traffic is restricted.
func (m *Map) policyRecord(id string) *skepv1.ServicePolicy {
	s := m.services[id]
	if s == nil {
		s = m.policies.gone[id]
	}
	if s == nil {
		return nil
	}
	closed := slices.DeleteFunc(slices.Clone(s.networks), func(n string) bool { return !m.networks[n].isClosed() })
	egress := m.egress(s)
	isolated := m.policies.owners.Stack(s.record.GetName()) != ""
	if len(closed) == 0 && egress.Unrestricted() && !isolated {
		return nil
	}
	r := &skepv1.ServicePolicy{ServiceId: id, Outward: egressRecord(egress), Isolated: isolated}
	for _, network := range closed {
		r.Sources = append(r.Sources, &skepv1.AllowedSource{NetworkId: network, ServiceId: id})
		ports := m.letIn(id, s, network)
		for _, one := range sortedKeys(ports) {
			r.Sources = append(r.Sources, &skepv1.AllowedSource{NetworkId: network, ServiceId: one, Ports: portRecords(ports[one])})
		}
	}
	return m.meshSources(r, s, len(closed) > 0 || isolated)
}

// AdmitRouters lets the HTTPS routers connect to these TCP ports of a service in closed networks, and to no others.
func (m *Map) AdmitRouters(serviceID string, ports []uint32) []Notice {
	if slices.Equal(ports, m.policies.routed[serviceID]) {
		return nil
	}
	if delete(m.policies.routed, serviceID); len(ports) > 0 {
		m.policies.routed[serviceID] = ports
	}
	return m.decide([]string{serviceID})
}

// letIn returns the other services that s allows in a network, each with its allowed ports (nil for all
// ports). The empty ID stands for any source.
func (m *Map) letIn(id string, s *service, network string) map[string][]netpolicy.Port {
	ports := map[string][]netpolicy.Port{}
	for _, port := range m.policies.routed[id] {
		ports[routespec.RouterService] = append(ports[routespec.RouterService], netpolicy.Port{Protocol: netpolicy.TCP, From: port, To: port})
	}
	for _, source := range s.wishes.sources {
		from := []string{""}
		if !source.Any() {
			from = m.meant(source.Peer)
		}
		for _, one := range from {
			if other := m.services[one]; one == id || other != nil && !slices.Contains(other.networks, network) {
				continue
			}
			known, named := ports[one]
			if len(source.Ports) == 0 || named && len(known) == 0 {
				ports[one] = nil
			} else {
				ports[one] = slices.Concat(known, source.Ports)
			}
		}
	}
	return ports
}

// meshSources adds the rule for the ingress network, which all services with published ports share. Any
// source is allowed, but a service of a team or in closed networks accepts only the targets of its published ports.
func (m *Map) meshSources(r *skepv1.ServicePolicy, s *service, closed bool) *skepv1.ServicePolicy {
	published := slices.Concat(s.record.GetPorts(), s.record.GetBoundPorts())
	if m.ingress == "" || len(published) == 0 {
		return r
	}
	source := &skepv1.AllowedSource{NetworkId: m.ingress}
	if closed {
		var ports []netpolicy.Port
		for _, p := range published {
			ports = append(ports, netpolicy.Port{Protocol: p.GetProtocol(), From: p.GetTarget(), To: p.GetTarget()})
		}
		source.Ports = portRecords(ports)
	}
	r.Sources = append(r.Sources, source)
	return r
}

func (n *network) isClosed() bool { return n != nil && n.record.GetClosed() }

func portRecords(ports []netpolicy.Port) []*skepv1.AllowedPort {
	var out []*skepv1.AllowedPort
	for _, p := range netpolicy.SortPorts(ports) {
		out = append(out, &skepv1.AllowedPort{Protocol: p.Protocol, From: p.From, To: p.To})
	}
	return out
}

// egressRecord converts an egress policy to its record. It returns nil if egress is unrestricted.
func egressRecord(o netpolicy.Egress) *skepv1.Outward {
	if o.Unrestricted() {
		return nil
	}
	return &skepv1.Outward{Limited: o.Limited, Allowed: texts(o.Allowed), Denied: texts(o.Denied)}
}

func texts(list []netpolicy.Destination) []string {
	var out []string
	for _, p := range list {
		out = append(out, p.String())
	}
	return out
}

// appendPolicies adds to u the policies that changed, those of networks that are new to the node, and the
// removal of those that the node no longer needs.
func (m *Map) appendPolicies(u *skepv1.NetworkUpdate, sent *Sent, changed map[string]bool, to string) {
	for _, n := range u.GetNetworks() {
		if n.GetClosed() {
			maps.Copy(changed, m.networks[n.GetId()].services)
		}
	}
	if len(u.GetRemovedNetworks()) > 0 {
		for id := range sent.policies {
			changed[id] = changed[id] || !m.needs(to, m.policies.records[id])
		}
	}
	for _, id := range sortedKeys(changed) {
		if !changed[id] {
			continue
		}
		if r := m.policies.records[id]; m.needs(to, r) {
			u.Policies = append(u.Policies, r)
			sent.policies[id] = true
		} else if sent.policies[id] {
			delete(sent.policies, id)
			u.RemovedPolicies = append(u.RemovedPolicies, id)
		}
	}
}
