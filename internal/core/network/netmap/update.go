package netmap

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Sent tracks the records sent to one node so far. The zero value means that nothing was sent.
type Sent struct {
	networks map[string]map[string]bool // task IDs of the endpoints sent, by network
	services map[string]bool
	peers    map[string]map[string]bool // node IDs of the peers sent, by encrypted network
	policies map[string]bool            // by service
}

// Complete returns a full update for a node, and a Sent that records its contents.
func (m *Map) Complete(nodeID string) (*skepv1.NetworkUpdate, *Sent) {
	m.derived = nil
	sent := &Sent{
		networks: map[string]map[string]bool{}, services: map[string]bool{}, peers: map[string]map[string]bool{}, policies: map[string]bool{},
	}
	u := &skepv1.NetworkUpdate{Complete: true, Node: m.localRecord(m.node(nodeID).stored)}
	if u.GetNode().GetId() == "" {
		u.Node.Id = nodeID
	}
	var ids []string
	for id := range m.networks {
		if m.concerns(id, nodeID) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for _, id := range ids {
		m.appendNetwork(u, sent, id, nodeID)
	}
	known := map[string]bool{}
	for id := range m.policies.records {
		known[id] = true
	}
	m.appendPolicies(u, sent, known, nodeID)
	return u, sent
}

// appendNetwork adds a network and all its contents to u. Records that were sent while the node was
// previously in the network, and no longer exist, are removed.
func (m *Map) appendNetwork(u *skepv1.NetworkUpdate, sent *Sent, id, to string) {
	n := m.networks[id]
	u.Networks = append(u.Networks, n.record)
	for _, taskID := range sortedKeys(sent.networks[id]) {
		if n.endpoints[taskID] == nil {
			u.RemovedEndpoints = append(u.RemovedEndpoints, &skepv1.EndpointKey{NetworkId: id, TaskId: taskID})
		}
	}
	tasks := make(map[string]bool, len(n.endpoints))
	sent.networks[id] = tasks
	for _, taskID := range sortedKeys(n.endpoints) {
		tasks[taskID] = true
		u.Endpoints = append(u.Endpoints, n.endpoints[taskID])
	}
	if n.record.GetEncrypted() {
		if sent.peers[id] == nil {
			sent.peers[id] = map[string]bool{}
		}
		m.appendPeer(u, sent, Key{Kind: Peer, Network: id}, to)
	} else { // it may have been encrypted for a test
		for _, nodeID := range sortedKeys(sent.peers[id]) {
			u.RemovedPeers = append(u.RemovedPeers, &skepv1.PeerKey{NetworkId: id, NodeId: nodeID})
		}
		delete(sent.peers, id)
	}
	for _, serviceID := range sortedKeys(n.services) {
		m.appendService(u, sent, serviceID)
	}
}

// Update returns the incremental update of a node for the given keys, and records it in told.
func (m *Map) Update(nodeID string, sent *Sent, keys []Key) *skepv1.NetworkUpdate {
	m.derived = nil
	u := new(skepv1.NetworkUpdate)
	keys = slices.Clone(keys)
	slices.SortFunc(keys, func(a, b Key) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Network, b.Network), cmp.Compare(a.ID, b.ID))
	})
	fresh, all := map[string]bool{}, map[string]bool{} // networks sent in full; networks with all peers sent
	policies := map[string]bool{}
	for _, k := range slices.Compact(keys) {
		switch k.Kind {
		case Local:
			if n := m.nodes[nodeID]; n != nil && n.stored != nil {
				u.Node = m.localRecord(n.stored)
			}
		case Network:
			switch {
			case m.concerns(k.Network, nodeID):
				fresh[k.Network] = true
				m.appendNetwork(u, sent, k.Network, nodeID)
			case sent.networks[k.Network] != nil:
				delete(sent.networks, k.Network)
				delete(sent.peers, k.Network)
				u.RemovedNetworks = append(u.RemovedNetworks, k.Network)
			}
		case Endpoint:
			if tasks := sent.networks[k.Network]; tasks != nil && !fresh[k.Network] {
				m.appendEndpoint(u, tasks, k)
			}
		case Service:
			m.appendService(u, sent, k.ID)
		case Peer:
			if !fresh[k.Network] && !all[k.Network] {
				m.appendPeer(u, sent, k, nodeID)
			}
			all[k.Network] = all[k.Network] || k.ID == ""
		case Policy:
			policies[k.ID] = true
		}
	}
	if len(fresh)+len(u.GetRemovedNetworks()) > 0 {
		m.forgetServices(u, sent)
	}
	m.appendPolicies(u, sent, policies, nodeID)
	return u
}

func (m *Map) appendEndpoint(u *skepv1.NetworkUpdate, tasks map[string]bool, k Key) {
	if n := m.networks[k.Network]; n != nil && n.endpoints[k.ID] != nil {
		tasks[k.ID] = true
		u.Endpoints = append(u.Endpoints, n.endpoints[k.ID])
		return
	}
	if !tasks[k.ID] {
		return
	}
	delete(tasks, k.ID)
	u.RemovedEndpoints = append(u.RemovedEndpoints, &skepv1.EndpointKey{NetworkId: k.Network, TaskId: k.ID})
}

func (m *Map) appendService(u *skepv1.NetworkUpdate, sent *Sent, id string) {
	if s := m.services[id]; s != nil && slices.ContainsFunc(s.networks, func(n string) bool { return sent.networks[n] != nil }) {
		if !slices.Contains(u.GetServices(), s.record) {
			u.Services = append(u.Services, s.record)
		}
		sent.services[id] = true
		return
	}
	if sent.services[id] {
		delete(sent.services, id)
		u.RemovedServices = append(u.RemovedServices, id)
	}
}

// forgetServices withdraws the services that were sent to a node for networks that it has left,
// and those that were removed since it was last in their networks.
func (m *Map) forgetServices(u *skepv1.NetworkUpdate, sent *Sent) {
	for _, id := range sortedKeys(sent.services) {
		s := m.services[id]
		if s == nil || !slices.ContainsFunc(s.networks, func(n string) bool { return sent.networks[n] != nil }) {
			delete(sent.services, id)
			u.RemovedServices = append(u.RemovedServices, id)
		}
	}
}

// Audience returns the nodes that may route connections to a task: those that receive one of
// its networks.
func (m *Map) Audience(taskID string) map[string]bool {
	out := map[string]bool{}
	for id := range m.tasks[taskID] {
		for _, n := range m.toMembers(id, Key{}) {
			out[n.NodeID] = true
		}
	}
	return out
}

// Reports reports whether a node is expected to report the state that it has programmed: it runs Skep
// and is not down.
func (m *Map) Reports(nodeID string) bool {
	n := m.nodes[nodeID]
	return n != nil && n.alive() && model.IsSkep(n.stored.GetDescription())
}

// Knows reports whether a node is in the swarm.
func (m *Map) Knows(nodeID string) bool {
	n := m.nodes[nodeID]
	return n != nil && n.stored != nil
}

// ToStop reports whether a task's desired state is past running while it still has endpoints.
func (m *Map) ToStop(taskID string) bool {
	for _, e := range m.tasks[taskID] {
		t := m.nodes[e.GetNodeId()].tasks[taskID]
		return t.GetDesiredState() > api.TaskState_RUNNING
	}
	return false
}

// NodeOf returns the node of a task that has endpoints.
func (m *Map) NodeOf(taskID string) string {
	for _, e := range m.tasks[taskID] {
		return e.GetNodeId()
	}
	return ""
}

// LeavingOn returns the sorted IDs of a node's tasks for which ToStop is true.
func (m *Map) LeavingOn(nodeID string) []string {
	var out []string
	if n := m.nodes[nodeID]; n != nil {
		for id, t := range n.tasks {
			if len(m.tasks[id]) > 0 && t.GetDesiredState() > api.TaskState_RUNNING {
				out = append(out, id)
			}
		}
	}
	slices.Sort(out)
	return out
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
