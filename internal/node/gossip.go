package node

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/worker/gossip"
)

// Gossip is this node's part in the gossip of Docker Engines.
type Gossip interface {
	// SetSession applies the swarm's gossip settings; the zero Session means that the node is in no swarm.
	SetSession(s gossip.Session)
}

// gossipSession extracts the gossip settings from a session message.
func (m *member) gossipSession(msg *api.SessionMessage) gossip.Session {
	s := gossip.Session{
		NodeID: msg.GetNode().GetId(), Bind: address.HostAddr(m.saved.ListenAddr),
		Advertise: address.HostAddr(msg.GetNode().GetStatus().GetAddr()),
	}
	if !s.Advertise.IsValid() || s.Advertise.IsUnspecified() {
		s.Advertise = address.HostAddr(m.saved.IP())
	}
	for _, k := range msg.GetNetworkBootstrapKeys() {
		if k.GetSubsystem() == pki.GossipKeys {
			s.Keys = append(s.Keys, gossip.Key{Time: k.GetLamportTime(), Key: k.GetKey()})
		}
	}
	for _, p := range msg.GetManagers() {
		if a := address.HostAddr(p.GetPeer().GetAddr()); a.IsValid() && p.GetPeer().GetNodeId() != s.NodeID {
			s.Managers = append(s.Managers, a)
		}
	}
	return s
}
