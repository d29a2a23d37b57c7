package netdb

import (
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/networkdb"
)

// Join makes this node a member of a network. It must not be a member already.
func (d *DB) Join(network string) Broadcast {
	d.networkClock++
	d.mine[network] = &membership{time: d.networkClock, queue: queue{}}
	delete(d.left, network)
	return d.networkEvent(networkdb.NetworkEvent_JOIN, network)
}

// Synced records that a bulk synchronization of a network has been requested.
func (d *DB) Synced(network string) {
	if m := d.mine[network]; m != nil {
		m.synced = true
	}
}

// Leave removes this node from a network and deletes all rows of that network.
func (d *DB) Leave(network string, now time.Time) Broadcast {
	d.networkClock++
	delete(d.mine, network)
	d.left[network] = attachment{time: d.networkClock, leaving: true, reap: now.Add(leavingAge)}
	for k := range d.rows[network] {
		d.removeRow(network, k)
	}
	return d.networkEvent(networkdb.NetworkEvent_LEAVE, network)
}

func (d *DB) networkEvent(kind networkdb.NetworkEvent_Type, network string) Broadcast {
	return Broadcast{d.self + "/" + network, encode(networkdb.MessageType_NETWORK_EVENT, &networkdb.NetworkEvent{
		Type: kind, LTime: d.networkClock, NodeName: d.self, NetworkId: network,
	})}
}

// handleNetworkEvent applies a network event and reports whether it should be rebroadcast.
func (d *DB) handleNetworkEvent(e *networkdb.NetworkEvent, now time.Time) bool {
	if !follow(&d.networkClock, e.GetLTime()) {
		d.refused++
		return false
	}
	n := d.nodes[e.GetNodeName()]
	if n == nil {
		return false
	}
	a := n.networks[e.GetNetworkId()]
	if a != nil && e.GetLTime() <= a.time {
		return false
	}
	switch e.GetType() {
	case networkdb.NetworkEvent_JOIN:
		if a != nil {
			*a = attachment{time: e.GetLTime()}
			return true
		}
		if n.standing != active {
			return false
		}
		if d.attachments >= maxAttachments {
			d.refused++
			return false
		}
		n.networks[e.GetNetworkId()] = &attachment{time: e.GetLTime()}
		d.attachments++
		return true
	case networkdb.NetworkEvent_LEAVE:
		if a == nil {
			return false
		}
		*a = attachment{time: e.GetLTime(), leaving: true, reap: now.Add(leavingAge)}
		d.dropRows(e.GetNetworkId(), e.GetNodeName())
		return true
	default:
		return false
	}
}

// State returns the known network memberships of all nodes, encoded for a push/pull exchange. If
// join is set, this node's own memberships get a new Lamport time so that peers treat them as new.
func (d *DB) State(join bool) []byte {
	if join {
		d.networkClock++
		for _, m := range d.mine {
			m.time = d.networkClock
		}
		for id, a := range d.left {
			a.time = d.networkClock
			d.left[id] = a
		}
	}
	p := &networkdb.NetworkPushPull{LTime: d.networkClock, NodeName: d.self}
	size := 0
	add := func(name, id string, time uint64, leaving bool) {
		size += len(name) + len(id) + entryOverhead
		if size > maxSync {
			return
		}
		p.Networks = append(p.Networks, &networkdb.NetworkEntry{NetworkId: id, LTime: time, NodeName: name, Leaving: leaving})
	}
	for _, id := range d.Networks() {
		add(d.self, id, d.mine[id].time, false)
	}
	for _, id := range slices.Sorted(maps.Keys(d.left)) {
		add(d.self, id, d.left[id].time, true)
	}
	for _, name := range slices.Sorted(maps.Keys(d.nodes)) {
		n := d.nodes[name]
		if n.standing != active {
			continue
		}
		for _, id := range slices.Sorted(maps.Keys(n.networks)) {
			add(name, id, n.networks[id].time, n.networks[id].leaving)
		}
	}
	return encode(networkdb.MessageType_PUSH_PULL, p)
}

// Merge applies another node's State.
func (d *DB) Merge(state []byte, now time.Time) error {
	m, err := decodeMessage(state)
	if err != nil {
		return err
	}
	p, ok := m.(*networkdb.NetworkPushPull)
	if !ok {
		return nil
	}
	d.handleNodeEvent(&networkdb.NodeEvent{Type: networkdb.NodeEvent_JOIN, LTime: p.GetLTime(), NodeName: p.GetNodeName()}, now)
	for _, n := range p.GetNetworks() {
		e := &networkdb.NetworkEvent{
			Type: networkdb.NetworkEvent_JOIN, LTime: n.GetLTime(), NodeName: n.GetNodeName(), NetworkId: n.GetNetworkId(),
		}
		if n.GetLeaving() {
			e.Type = networkdb.NetworkEvent_LEAVE
		}
		if sane(e) {
			d.handleNetworkEvent(e, now)
		}
	}
	return nil
}
