package netmap

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/reach"
	"github.com/skep-dev/skep/core/stackname"
)

// wishes is what a service says of its connections. The labels are what the rest follows from.
type wishes struct {
	labels  [3]string
	sources []reach.Source
}

// wishesOf reads a service's labels. Those that cannot be read were written by a manager that does not
// know them, and let nobody in.
func wishesOf(a *api.Annotations) wishes {
	w := wishes{labels: [3]string{stackname.OfService(a), a.GetLabels()[model.ReachLabel], a.GetLabels()[model.OutwardLabel]}}
	if sources, err := reach.ParseSources(w.labels[1], w.labels[0]); err == nil {
		w.sources = sources
	}
	return w
}

// outward returns where a service may go outside.
func (m *Map) outward(s *service) reach.Outward {
	return m.policies.rules.OutwardOf(&api.Annotations{Name: s.record.GetName(), Labels: map[string]string{model.OutwardLabel: s.wishes.labels[2]}})
}

// policies are what all services say, so that a change of one costs only those that name it.
type policies struct {
	// records has what nodes are told, by service.
	records map[string]*skepv1.ServicePolicy
	// running has the tasks that are on nodes, by service.
	running map[string]*running
	// gone are services that were removed while tasks of them still stop. These may go on to reach what the
	// service did: they have work to finish.
	gone map[string]*service
	// named and stacks have the ids of services by their names, and by each stack that these may belong to.
	named, stacks map[string]map[string]bool
	// naming has the ids of services that let others in, by whom they name.
	naming map[reach.Who]map[string]bool
	// rules are what an administrator says besides.
	rules reach.Rules
}

// running counts a service's tasks by node, and has what one of them says of the service.
type running struct {
	on      map[string]int
	service *api.Annotations
}

func newPolicies() policies {
	return policies{
		records: map[string]*skepv1.ServicePolicy{}, running: map[string]*running{}, gone: map[string]*service{},
		named: map[string]map[string]bool{}, stacks: map[string]map[string]bool{}, naming: map[reach.Who]map[string]bool{},
	}
}

// index notes whom a service names and by what it is named itself, or forgets it.
func (p *policies) index(id string, s *service, on bool) {
	name := s.record.GetName()
	mark(p.named, name, id, on)
	for _, stack := range stackname.Candidates(name) {
		mark(p.stacks, stack, id, on)
	}
	for _, source := range s.wishes.sources {
		mark(p.naming, source.Who, id, on)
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

// concerned returns the services whose policies may name a service: itself, and those that let it in.
func (p *policies) concerned(id, name string) []string {
	out := []string{id}
	out = slices.AppendSeq(out, maps.Keys(p.naming[reach.Who{Service: name}]))
	for _, stack := range stackname.Candidates(name) {
		out = slices.AppendSeq(out, maps.Keys(p.naming[reach.Who{Stack: stack}]))
	}
	return out
}

// meant returns the ids of the services that are meant, sorted.
func (p *policies) meant(w reach.Who) []string {
	if w.Service == "" {
		return sortedKeys(p.stacks[w.Stack])
	}
	return sortedKeys(p.named[w.Service])
}

// retire keeps a service that is not there any more for as long as it has tasks, and forgets it then. It
// returns those whose policies may name it, if that changed.
func (p *policies) retire(id string, there bool) []string {
	known, tasks := p.gone[id], p.running[id]
	switch keep := !there && tasks != nil; {
	case keep && known == nil:
		known = &service{
			record: &skepv1.BalancedService{Id: id, Name: tasks.service.GetName()},
			wishes: wishes{labels: [3]string{2: tasks.service.GetLabels()[model.OutwardLabel]}},
		}
		p.gone[id] = known
		p.index(id, known, true)
	case !keep && known != nil:
		delete(p.gone, id)
		p.index(id, known, false)
	default:
		return nil
	}
	return p.concerned(id, known.record.GetName())
}

// runs reports whether a node has tasks of a service.
func (p *policies) runs(id, node string) bool {
	return p.running[id] != nil && p.running[id].on[node] > 0
}

// ran counts a task that came to a node, or left it. The node must hear of its service's policy with the
// first one, and can forget it with the last.
func (m *Map) ran(old, t *api.Task) []Notice {
	was, is := old.GetServiceId() != "" && here(old), t.GetServiceId() != "" && here(t)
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
	} else if r.on[node]--; r.on[node] <= 0 {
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

// decide makes the policies of services anew. All nodes hear of those that changed that have tasks of them, or
// are in closed networks with them: what a service lets in tells also whose answers are wanted.
func (m *Map) decide(services []string) []Notice {
	slices.Sort(services)
	var out []Notice
	for _, id := range slices.Compact(services) {
		if id == "" { // that of containers without service does not depend on others
			continue
		}
		record, known := m.policyRecord(id), m.policies.records[id]
		if record == nil && known == nil || record != nil && known != nil && proto.Equal(known, record) {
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

// addAudience adds the nodes that know a policy, which may be nil.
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

// needs reports whether a node must know a policy.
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

// putPolicy takes over what an administrator says. It concerns all services, and with a rule for all also
// the containers that belong to none: their policy has no id, and all nodes know it.
func (m *Map) putPolicy(p *skepv1.SwarmNetPolicy) []Notice {
	rules := reach.RulesOf(p)
	if m.policies.rules.Equal(rules) {
		return nil
	}
	m.policies.rules = rules
	out := m.decide(append(sortedKeys(m.services), sortedKeys(m.policies.gone)...))
	loose := outwardRecord(rules[""])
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

// policyRecord is what nodes are told of a service; nil where everybody may reach it, and it everything.
func (m *Map) policyRecord(id string) *skepv1.ServicePolicy {
	s := m.services[id]
	if s == nil {
		s = m.policies.gone[id]
	}
	if s == nil {
		return nil
	}
	closed := slices.DeleteFunc(slices.Clone(s.networks), func(n string) bool { return !m.networks[n].isClosed() })
	outward := m.outward(s)
	if len(closed) == 0 && outward.Everywhere() {
		return nil
	}
	r := &skepv1.ServicePolicy{ServiceId: id, Outward: outwardRecord(outward)}
	for _, network := range closed {
		r.Sources = append(r.Sources, &skepv1.AllowedSource{NetworkId: network, ServiceId: id})
		ports := m.letIn(id, s, network)
		for _, one := range sortedKeys(ports) {
			r.Sources = append(r.Sources, &skepv1.AllowedSource{NetworkId: network, ServiceId: one, Ports: portRecords(ports[one])})
		}
	}
	return m.meshSources(r, s, len(closed) > 0)
}

// letIn returns the other services of a network that a service lets in, with the ports, none for all. The one
// without id is everybody.
func (m *Map) letIn(id string, s *service, network string) map[string][]reach.Port {
	ports := map[string][]reach.Port{}
	for _, source := range s.wishes.sources {
		from := []string{""}
		if !source.Everybody() {
			from = m.policies.meant(source.Who)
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

// meshSources adds who may reach a service's tasks in the network of the routing mesh, where all services
// with published ports meet: everybody, but at these ports only if the service is in closed networks.
func (m *Map) meshSources(r *skepv1.ServicePolicy, s *service, closed bool) *skepv1.ServicePolicy {
	published := slices.Concat(s.record.GetPorts(), s.record.GetBoundPorts())
	if m.ingress == "" || len(published) == 0 {
		return r
	}
	source := &skepv1.AllowedSource{NetworkId: m.ingress}
	if closed {
		var ports []reach.Port
		for _, p := range published {
			ports = append(ports, reach.Port{Protocol: p.GetProtocol(), From: p.GetTarget(), To: p.GetTarget()})
		}
		source.Ports = portRecords(ports)
	}
	r.Sources = append(r.Sources, source)
	return r
}

func (n *network) isClosed() bool { return n != nil && n.record.GetClosed() }

func portRecords(ports []reach.Port) []*skepv1.AllowedPort {
	var out []*skepv1.AllowedPort
	for _, p := range reach.SortPorts(ports) {
		out = append(out, &skepv1.AllowedPort{Protocol: p.Protocol, From: p.From, To: p.To})
	}
	return out
}

// outwardRecord is nil if nothing is forbidden.
func outwardRecord(o reach.Outward) *skepv1.Outward {
	if o.Everywhere() {
		return nil
	}
	return &skepv1.Outward{Limited: o.Limited, Allowed: texts(o.Allowed), Denied: texts(o.Denied)}
}

func texts(list []reach.Place) []string {
	var out []string
	for _, p := range list {
		out = append(out, p.String())
	}
	return out
}

// tellPolicies tells a node of policies that changed, of those in networks that are new to it, and of those that
// it need not know any longer.
func (m *Map) tellPolicies(u *skepv1.NetworkUpdate, told *Told, changed map[string]bool, to string) {
	for _, n := range u.GetNetworks() {
		if n.GetClosed() {
			maps.Copy(changed, m.networks[n.GetId()].services)
		}
	}
	if len(u.GetRemovedNetworks()) > 0 {
		for id := range told.policies {
			changed[id] = changed[id] || !m.needs(to, m.policies.records[id])
		}
	}
	for _, id := range sortedKeys(changed) {
		if !changed[id] {
			continue
		}
		if r := m.policies.records[id]; m.needs(to, r) {
			u.Policies = append(u.Policies, r)
			told.policies[id] = true
		} else if told.policies[id] {
			delete(told.policies, id)
			u.RemovedPolicies = append(u.RemovedPolicies, id)
		}
	}
}
