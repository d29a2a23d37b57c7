package netmap

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// toPeers notifies all members of an encrypted network about one of its nodes.
func (m *Map) toPeers(networkID, nodeID string) []Notice {
	if !m.networks[networkID].record.GetEncrypted() {
		return nil
	}
	return m.toMembers(networkID, Key{Kind: Peer, Network: networkID, ID: nodeID})
}

// peerChanged returns the notices for a change of a node's key or address. Its peers are notified.
// So is the node itself if the leader derives the keys, or if it may have neighbours behind NAT: both nodes matter.
func (m *Map) peerChanged(id string, old, now *api.Node) []Notice {
	if DataAddr(old) == DataAddr(now) && netspec.LocalAddr(old) == netspec.LocalAddr(now) && sameKeys(old, now) {
		return nil
	}
	var out []Notice
	for networkID, n := range m.networks {
		if n.members[id] > 0 {
			out = append(out, m.toPeers(networkID, id)...)
			if n.leaderKeys() || m.internet {
				out = append(out, Notice{id, Key{Kind: Peer, Network: networkID}})
			}
		}
	}
	return out
}

// putHost updates the index of nodes by address. Either address may be empty.
func (m *Map) putHost(id, old, now string) {
	if old == now {
		return
	}
	if delete(m.hosts[old], id); len(m.hosts[old]) == 0 {
		delete(m.hosts, old)
	}
	if now == "" {
		return
	}
	if m.hosts[now] == nil {
		m.hosts[now] = map[string]bool{}
	}
	m.hosts[now][id] = true
}

// replaced reports whether a node is down and another node is alive at its address, for example
// because the host was reinstalled.
func (m *Map) replaced(n *node) bool {
	if n.alive() {
		return false
	}
	for id := range m.hosts[n.addr()] {
		if m.nodes[id].alive() {
			return true
		}
	}
	return false
}

// twinsChanged returns the notices about all nodes that share an address with a node that gained or
// lost that address, went down or recovered. The result of replaced may have changed for them.
func (m *Map) twinsChanged(id string, old, now *api.Node) []Notice {
	was, is := &node{stored: old}, &node{stored: now}
	if was.addr() == is.addr() && was.alive() == is.alive() {
		return nil
	}
	var out []Notice
	for _, addr := range slices.Compact([]string{was.addr(), is.addr()}) {
		twins := m.hosts[addr]
		if len(twins) == 1 && twins[id] {
			continue // no other node has this address
		}
		for networkID, n := range m.networks {
			for twin := range twins {
				if n.members[twin] > 0 && n.leaderKeys() {
					out = append(out, m.toPeers(networkID, twin)...)
				}
			}
		}
	}
	return out
}

// leaderKeys reports whether the leader derives the keys of the network's nodes, which depend on their addresses.
func (n *network) leaderKeys() bool {
	return netspec.EncryptionMethodOf(n.record.GetEncryption()).LeaderKeys
}

// sameKeys reports whether a node's key labels are unchanged for every encryption method.
func sameKeys(old, now *api.Node) bool {
	was, is := old.GetDescription().GetEngine().GetLabels(), now.GetDescription().GetEngine().GetLabels()
	return !slices.ContainsFunc(netspec.EncryptionMethods(), func(m netspec.EncryptionMethod) bool {
		return was[m.KeyLabel] != is[m.KeyLabel]
	})
}

func epoch(n *api.Node) string {
	return n.GetDescription().GetEngine().GetLabels()[netspec.ESPEpochLabel]
}

func publicKey(n *api.Node) string {
	return n.GetDescription().GetEngine().GetLabels()[netspec.WireGuardKeyLabel]
}

// peerRecord builds the record about nodeID that is sent to node to in an encrypted network.
func (m *Map) peerRecord(networkID, nodeID, to string) *skepv1.NetworkPeer {
	n := m.nodes[nodeID]
	if n == nil {
		n = new(node)
	}
	key, err := hex.DecodeString(publicKey(n.stored))
	if err != nil {
		key = nil
	}
	r := &skepv1.NetworkPeer{Key: &skepv1.PeerKey{NetworkId: networkID, NodeId: nodeID}, Addr: n.addr()}
	if m.networks[networkID].leaderKeys() {
		if m.replaced(n) {
			r.Addr = "" // associations are identified by address, which now belongs to the replacement
		} else {
			r.EspKeys = m.espKeys(to, nodeID)
		}
		return r
	}
	// Few routers pass packets from their LAN to their own outer address. If the two nodes are in different LANs, as
	// behind a carrier's NAT, only a handshake reaches the wrong host.
	sameNAT := m.nodes[to] != nil && m.nodes[to].addr() == n.addr()
	if local := netspec.LocalAddr(n.stored); sameNAT && local != "" {
		r.Addr = local
	}
	var newest []byte
	if len(m.keys) > 0 {
		newest = m.keys[0].GetKey()
	}
	r.PublicKey, r.PresharedKey = key, presharedKey(newest, networkID, nodeID, to)
	return r
}

// presharedKey derives the pre-shared key of two nodes in a network. It cannot be derived without
// the cluster's secret, and reveals nothing about the keys of other pairs.
func presharedKey(secret []byte, networkID, a, b string) []byte {
	if len(secret) == 0 {
		return nil
	}
	if b < a {
		a, b = b, a
	}
	key, err := hkdf.Key(sha256.New, secret, nil, fmt.Sprintf("skep overlay %q %q %q", networkID, a, b), sha256.Size)
	if err != nil {
		panic(fmt.Sprintf("netmap: derive key: %v", err)) // lengths are constant
	}
	return key
}

// appendPeer adds a peer of an encrypted network, or its removal, to u. An empty k.ID selects
// all peers.
func (m *Map) appendPeer(u *skepv1.NetworkUpdate, sent *Sent, k Key, to string) {
	known, n := sent.peers[k.Network], m.networks[k.Network]
	if known == nil || n == nil {
		return // the node is not in this network, or the network is not encrypted
	}
	members := n.members
	if k.ID == "" {
		for _, id := range sortedKeys(known) {
			if members[id] == 0 {
				m.appendPeer(u, sent, Key{Kind: Peer, Network: k.Network, ID: id}, to)
			}
		}
		for _, id := range sortedKeys(members) {
			m.appendPeer(u, sent, Key{Kind: Peer, Network: k.Network, ID: id}, to)
		}
		return
	}
	if k.ID == to {
		return
	}
	if members[k.ID] == 0 {
		if known[k.ID] {
			delete(known, k.ID)
			u.RemovedPeers = append(u.RemovedPeers, &skepv1.PeerKey{NetworkId: k.Network, NodeId: k.ID})
		}
		return
	}
	known[k.ID] = true
	u.Peers = append(u.Peers, m.peerRecord(k.Network, k.ID, to))
}
