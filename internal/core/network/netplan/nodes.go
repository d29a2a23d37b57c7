package netplan

import "net/netip"

// Node is another node with endpoints in a network.
type Node struct {
	Addr netip.Addr
	// Active is set if the node is known to have set up the network: it has a running task there, or an endpoint of
	// its own. A node whose task is still pulling its image is not active.
	Active bool
}

// Nodes returns the other nodes of a network, by id.
func (s *State) Nodes(network string) map[string]Node {
	nodes := map[string]Node{}
	if m := s.members[network]; m != nil {
		for _, e := range m.byTask {
			if id := e.GetNodeId(); id != s.node.GetId() && e.at.IsValid() {
				nodes[id] = Node{Addr: e.at, Active: nodes[id].Active || e.GetRoutable() || e.key.Task == id}
			}
		}
	}
	return nodes
}

// Publishes reports whether any service has a port in the routing mesh.
func (s *State) Publishes() bool {
	for _, v := range s.services {
		if len(v.GetPorts())+len(v.GetBoundPorts()) > 0 {
			return true
		}
	}
	return false
}
