package netmap

import (
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// Kind is the type of record that a Key identifies.
type Kind int

// The kinds of records, in the order in which they are added to an update.
const (
	Local Kind = iota // the node itself
	Network
	Endpoint
	Service
	Peer
	Policy
)

// Key identifies one record. Network is set for the kinds Network, Endpoint and Peer. ID is the task ID for
// Endpoint, the service ID for Service and Policy, and the node ID for Peer (empty for all nodes of the network).
type Key struct {
	Kind        Kind
	Network, ID string
}

// Notice indicates that a record must be sent to a node.
type Notice struct {
	NodeID string
	Key    Key
}

// View provides the stored records from which a Map is built.
type View interface {
	Nodes() iter.Seq[*api.Node]
	Services() iter.Seq[*api.Service]
	Networks() iter.Seq[*api.Network]
	Tasks() iter.Seq[*api.Task]
	Cluster() *api.Cluster
	Resources() iter.Seq[*api.Resource]
}

type node struct {
	stored *api.Node // nil while only its tasks are known
	tasks  map[string]*api.Task
	// lost is set by SetLost, until the node returns.
	lost bool
	// end caches the result of espEnd. It is valid if endKnown is set.
	end      *espEnd
	endKnown bool
}

func (n *node) addr() string { return DataAddr(n.stored) }

// keepsSource reports whether the node can reply to clients whose source address was preserved.
func (n *node) keepsSource() bool {
	return n.stored.GetDescription().GetEngine().GetLabels()[netspec.MeshSourceLabel] == netspec.MeshSourceKeep
}

// alive is false for a node that is down. No traffic is routed to its tasks.
func (n *node) alive() bool { return n.stored.GetStatus().GetState() != api.NodeStatus_DOWN }

type network struct {
	record    *skepv1.OverlayNetwork
	endpoints map[string]*skepv1.OverlayEndpoint // by task
	members   map[string]int                     // endpoints by node
	services  map[string]bool
	gone      bool // removed from the store
}

type service struct {
	stored   *api.Service // nil once it is removed
	record   *skepv1.BalancedService
	networks []string
	wishes   wishes
}

// Map holds the state of all networks. It is not safe for concurrent use.
type Map struct {
	nodes   map[string]*node
	hosts   map[string]map[string]bool // nodes by address
	foreign map[string]engine          // nodes that are Docker Engines, by id
	older   map[string]bool            // see putOlder
	// gossipers caches the result of gossipPeers. The slice is replaced, never modified.
	gossipers []string
	networks  map[string]*network
	services  map[string]*service
	policies  policies
	ingress   string                                        // ID of the ingress network
	tasks     map[string]map[string]*skepv1.OverlayEndpoint // by task and network
	// replacements has the tasks that have started in the place of each task.
	replacements map[string]map[string]bool
	port         uint32
	internet     bool                 // see netspec.InternetLabel
	keys         []*api.EncryptionKey // cluster keys from which node keys are derived, newest first
	secrets      []espSecret          // keys, prepared for derivation
	// derived caches the ESP keys between the recipient of the current update and other nodes. They
	// are the same in all networks. It is reset to nil at the start of each update.
	derived map[string][]*skepv1.EspKey
}

// New builds a Map from the stored state.
func New(v View) *Map {
	m := &Map{
		nodes: map[string]*node{}, hosts: map[string]map[string]bool{}, foreign: map[string]engine{}, networks: map[string]*network{},
		services: map[string]*service{}, older: map[string]bool{},
		policies: newPolicies(), tasks: map[string]map[string]*skepv1.OverlayEndpoint{}, port: v.Cluster().GetVXLANUDPPort(),
		internet: netspec.Internet(v.Cluster().GetSpec()), replacements: map[string]map[string]bool{},
	}
	m.setKeys(v.Cluster())
	for r := range v.Resources() {
		if affectsPolicy(r) {
			m.policies.resources[r.GetId()] = r
		}
	}
	m.putPolicy()
	for n := range v.Networks() {
		m.putNetwork(n)
	}
	for n := range v.Nodes() {
		m.putNode(n.GetId(), n)
	}
	for s := range v.Services() {
		m.putService(s.GetId(), s)
	}
	for t := range v.Tasks() {
		m.putTask(t.GetId(), nil, t)
	}
	return m
}

// Apply applies a store event and returns the resulting notices.
func (m *Map) Apply(e model.Event) []Notice {
	switch e.Table { //nolint:exhaustive // the others do not concern networks
	case model.Networks:
		if n, ok := e.New.(*api.Network); ok && n != nil {
			return m.putNetwork(n)
		}
		return m.dropNetwork(e.ID())
	case model.Nodes:
		n, _ := e.New.(*api.Node)
		return m.putNode(e.ID(), n)
	case model.Services:
		s, _ := e.New.(*api.Service)
		return m.putService(e.ID(), s)
	case model.Tasks:
		old, _ := e.Old.(*api.Task)
		t, _ := e.New.(*api.Task)
		return m.putTask(e.ID(), old, t)
	case model.Resources:
		if r, _ := e.New.(*api.Resource); affectsPolicy(r) {
			m.policies.resources[e.ID()] = r
			return m.putPolicy()
		}
		if m.policies.resources[e.ID()] != nil {
			delete(m.policies.resources, e.ID())
			return m.putPolicy()
		}
	case model.Clusters:
		c, _ := e.New.(*api.Cluster)
		return m.putCluster(c)
	}
	return nil
}

// affectsPolicy reports whether a resource has egress rules, or says who owns a service.
func affectsPolicy(r *api.Resource) bool {
	return r.GetKind() == model.NetPolicyKind || teams.Concerns(model.Event{New: r})
}

func (m *Map) putCluster(c *api.Cluster) []Notice {
	if c == nil {
		return nil
	}
	var out []Notice
	if internet := netspec.Internet(c.GetSpec()); c.GetVXLANUDPPort() != m.port || internet != m.internet {
		m.port, m.internet = c.GetVXLANUDPPort(), internet
		out = m.toAll()
	}
	if m.setKeys(c) {
		out = append(out, m.Rekey()...)
	}
	return out
}

// setKeys stores the cluster's keys and reports whether they changed.
func (m *Map) setKeys(c *api.Cluster) bool {
	keys := pki.NetworkKeys(c, pki.OverlayKeys)
	if slices.EqualFunc(keys, m.keys, func(a, b *api.EncryptionKey) bool { return proto.Equal(a, b) }) {
		return false
	}
	m.keys, m.secrets = keys, espSecrets(keys)
	return true
}

// toAll returns a notice for every node about its own Local record.
func (m *Map) toAll() []Notice {
	out := make([]Notice, 0, len(m.nodes))
	for id := range m.nodes {
		out = append(out, Notice{id, Key{Kind: Local}})
	}
	return out
}

// putForeign records whether a node is a Docker Engine. All nodes are notified if that changes
// their gossip peers.
func (m *Map) putForeign(id string, stored *api.Node) []Notice {
	was, known := m.foreign[id]
	is := engine{stored.GetStatus().GetAddr(), stored.GetStatus().GetState() == api.NodeStatus_READY}
	foreign := model.Foreign(stored.GetDescription())
	isUnchanged := foreign == known && (!foreign || was == is)
	if isUnchanged {
		return nil
	}
	some, before := len(m.foreign) > 0, m.gossipers
	if foreign {
		m.foreign[id] = is
	} else {
		delete(m.foreign, id)
	}
	m.gossipers = m.gossipPeers()
	if some == (len(m.foreign) > 0) && slices.Equal(before, m.gossipers) {
		return nil
	}
	return m.toAll()
}

// engine is the address and readiness of a Docker Engine.
type engine struct {
	addr  string
	ready bool
}

// maxGossipPeers limits how many Docker Engines are sent to nodes, which discover the rest by gossip.
const maxGossipPeers = 16

// gossipPeers returns the sorted addresses of up to maxGossipPeers Docker Engines, preferring ready ones.
func (m *Map) gossipPeers() []string {
	var ready, lost []string
	for _, e := range m.foreign {
		switch {
		case e.addr == "":
		case e.ready:
			ready = append(ready, e.addr)
		default:
			lost = append(lost, e.addr)
		}
	}
	slices.Sort(ready)
	slices.Sort(lost)
	all := append(ready, lost...)
	all = all[:min(len(all), maxGossipPeers)]
	slices.Sort(all)
	return all
}

// Rekey returns the notices to send when all keys change.
func (m *Map) Rekey() []Notice {
	var out []Notice
	for id, n := range m.networks {
		if n.record.GetEncrypted() {
			out = append(out, m.toMembers(id, Key{Kind: Peer, Network: id})...)
		}
	}
	return out
}

// Encrypts reports whether a node is known, is not down, and has the encryption label.
func (m *Map) Encrypts(nodeID string) bool {
	n := m.nodes[nodeID]
	return n != nil && n.alive() && n.stored.GetDescription().GetEngine().GetLabels()[netspec.EncryptionLabel] != ""
}

// at returns the network with the given ID, creating it if necessary.
func (m *Map) at(id string) *network {
	n := m.networks[id]
	if n == nil {
		n = &network{endpoints: map[string]*skepv1.OverlayEndpoint{}, members: map[string]int{}, services: map[string]bool{}}
		m.networks[id] = n
	}
	return n
}

// putNetwork stores a network and notifies its members, or all nodes for the ingress network.
func (m *Map) putNetwork(n *api.Network) []Notice {
	if !model.Overlay(n) {
		return nil
	}
	record, known := networkRecord(n), m.at(n.GetId())
	if proto.Equal(known.record, record) {
		return nil
	}
	policies := known.isClosed() != record.GetClosed()
	if record.GetIngress() && m.ingress != n.GetId() {
		m.ingress, policies = n.GetId(), true
	}
	known.record, known.gone = record, false
	out := m.toMembers(n.GetId(), Key{Kind: Network, Network: n.GetId()})
	if policies {
		out = append(out, m.decide(m.affected(n.GetId()))...)
	}
	return out
}

// affected returns the services whose policies depend on a network: those attached to it or, for the
// ingress network, all services that have a policy.
func (m *Map) affected(networkID string) []string {
	if networkID == m.ingress {
		return sortedKeys(m.policies.records)
	}
	return sortedKeys(m.networks[networkID].services)
}

// dropNetwork marks a network as removed. It is deleted once its stopping tasks have left it.
func (m *Map) dropNetwork(id string) []Notice {
	n := m.networks[id]
	if n == nil || n.record == nil {
		return nil
	}
	n.gone = true
	if n.record.GetIngress() {
		out := m.toMembers(id, Key{Kind: Network, Network: id})
		m.forget(id)
		if id == m.ingress {
			m.ingress = ""
			out = append(out, m.decide(sortedKeys(m.policies.records))...)
		}
		return out
	}
	m.forget(id)
	return nil
}

// forget deletes a removed network once it is empty. The record of an ingress network is dropped immediately.
func (m *Map) forget(id string) {
	n := m.networks[id]
	if n == nil || !n.gone {
		return
	}
	if n.record.GetIngress() {
		n.record = nil
	}
	if len(n.endpoints) == 0 && len(n.services) == 0 {
		delete(m.networks, id)
	}
}

// concerns reports whether a node needs a network.
func (m *Map) concerns(networkID, nodeID string) bool {
	n := m.networks[networkID]
	return n != nil && n.record != nil && (n.members[nodeID] > 0 || n.record.GetIngress())
}

// toMembers returns a notice about k for every node that needs the network.
func (m *Map) toMembers(networkID string, k Key) []Notice {
	n := m.networks[networkID]
	var out []Notice
	if n.record.GetIngress() {
		out = make([]Notice, 0, len(m.nodes))
		for id := range m.nodes {
			out = append(out, Notice{id, k})
		}
		return out
	}
	for id := range n.members {
		out = append(out, Notice{id, k})
	}
	return out
}

// node returns the node with the given ID, creating a placeholder if it is not stored yet.
func (m *Map) node(id string) *node {
	n := m.nodes[id]
	if n == nil {
		n = &node{tasks: map[string]*api.Task{}}
		m.nodes[id] = n
	}
	return n
}

// putNode stores a node. A nil stored means that it was removed.
func (m *Map) putNode(id string, stored *api.Node) []Notice {
	n := m.node(id)
	old := n.stored
	n.stored, n.endKnown = stored, false
	n.lost = n.lost && !n.alive()
	m.putHost(id, DataAddr(old), n.addr())
	out := append(m.putForeign(id, stored), m.putOlder(id, stored)...)
	if stored == nil && len(n.tasks) == 0 {
		out = append(out, m.setEndpoints(id, nil)...)
		out = append(out, m.twinsChanged(id, old, nil)...)
		delete(m.nodes, id)
		return out
	}
	out = append(out, m.setEndpoints(id, ownEndpoints(stored))...)
	if old == nil || !proto.Equal(m.localRecord(old), m.localRecord(stored)) {
		out = append(out, Notice{id, Key{Kind: Local}})
	}
	out = append(out, m.peerChanged(id, old, stored)...)
	out = append(out, m.twinsChanged(id, old, stored)...)
	was := &node{stored: old}
	if old == nil || was.addr() != n.addr() || was.alive() != n.alive() || was.keepsSource() != n.keepsSource() {
		for taskID, t := range n.tasks {
			out = append(out, m.setTask(taskID, t, n)...)
		}
	}
	return out
}

// putService stores a service. A nil stored means that it was removed.
func (m *Map) putService(id string, stored *api.Service) []Notice {
	known := m.services[id]
	var next *service
	if stored != nil {
		next = &service{stored: stored}
		next.record, next.networks = serviceRecord(stored, m.policies.owners)
		next.wishes = wishesOf(stored.GetSpec().GetAnnotations(), m.policies.owners)
		hasSameRecord := known != nil && proto.Equal(known.record, next.record)
		if hasSameRecord && slices.Equal(known.networks, next.networks) && known.wishes.labels == next.wishes.labels {
			known.stored = stored
			return nil
		}
		m.services[id] = next
	} else {
		delete(m.services, id)
	}
	var out []Notice
	var concerned []string
	key := Key{Kind: Service, ID: id}
	if known != nil {
		m.policies.index(id, known, false)
		concerned = m.policies.concerned(id, known)
		for _, n := range known.networks {
			out = append(out, m.toMembers(n, key)...)
			delete(m.at(n).services, id)
			m.forget(n)
		}
	}
	concerned = append(concerned, m.policies.retire(id, next != nil)...)
	if next != nil {
		m.policies.index(id, next, true)
		concerned = append(concerned, m.policies.concerned(id, next)...)
		for _, n := range next.networks {
			m.at(n).services[id] = true
			out = append(out, m.toMembers(n, key)...)
		}
	}
	return append(out, m.decide(concerned)...)
}

// putTask stores a task. A nil t means that it was removed.
func (m *Map) putTask(id string, old, t *api.Task) []Notice {
	if t == nil {
		t = new(api.Task)
	}
	policies := m.ran(old, t)
	nodeID := t.GetNodeId()
	if nodeID == "" {
		nodeID = old.GetNodeId()
	}
	if nodeID == "" || len(t.GetNetworks()) == 0 && m.tasks[id] == nil && len(old.GetNetworks()) == 0 {
		return policies
	}
	n := m.node(nodeID)
	if model.HoldsResources(t) {
		n.tasks[id] = t
	} else {
		delete(n.tasks, id)
		if n.stored == nil && len(n.tasks) == 0 {
			delete(m.nodes, nodeID)
		}
	}
	notices := slices.Concat(policies, m.setTask(id, t, n), m.noteReplacement(id, old, t))
	// The endpoints of an unready task may not change when it is to stop, but it waits until the nodes confirm an update.
	isToStop := old.GetDesiredState() <= api.TaskState_RUNNING && t.GetDesiredState() > api.TaskState_RUNNING
	if isToStop && old.GetStatus().GetState() == api.TaskState_RUNNING && !workload.Ready(old) {
		for network := range m.tasks[id] {
			notices = append(notices, m.toMembers(network, Key{Kind: Endpoint, Network: network, ID: id})...)
		}
	}
	return notices
}

// setEndpoints replaces the endpoints of a task with want.
func (m *Map) setEndpoints(taskID string, want map[string]*skepv1.OverlayEndpoint) []Notice {
	have := m.tasks[taskID]
	var out []Notice
	for id, e := range have {
		if want[id] == nil {
			out = append(out, m.toMembers(id, Key{Kind: Endpoint, Network: id, ID: taskID})...)
			n := m.networks[id]
			delete(n.endpoints, taskID)
			n.members[e.GetNodeId()]--
			if n.members[e.GetNodeId()] == 0 {
				delete(n.members, e.GetNodeId())
				out = append(out, Notice{e.GetNodeId(), Key{Kind: Network, Network: id}})
				out = append(out, m.toPeers(id, e.GetNodeId())...)
			}
			m.forget(id)
		}
	}
	for id, e := range want {
		n := m.at(id)
		switch known := have[id]; {
		case known == nil:
			n.members[e.GetNodeId()]++
			if n.members[e.GetNodeId()] == 1 {
				out = append(out, Notice{e.GetNodeId(), Key{Kind: Network, Network: id}})
				out = append(out, m.toPeers(id, e.GetNodeId())...)
			}
		case proto.Equal(known, e):
			continue
		}
		n.endpoints[taskID] = e
		out = append(out, m.toMembers(id, Key{Kind: Endpoint, Network: id, ID: taskID})...)
	}
	if len(want) == 0 {
		delete(m.tasks, taskID)
	} else {
		m.tasks[taskID] = want
	}
	return out
}
