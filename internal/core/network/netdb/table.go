package netdb

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/networkdb"
)

// Row is one entry of a table, as its owner publishes it.
type Row struct {
	Table, Key string
	Value      []byte
}

type rowKey struct{ table, key string }

func (k rowKey) compare(o rowKey) int {
	return cmp.Or(cmp.Compare(k.table, o.table), cmp.Compare(k.key, o.key))
}

// row is the stored state of a table entry.
type row struct {
	owner   string
	time    uint64
	value   []byte
	deleted bool
	reap    time.Time // set when deleted
}

// Set replaces the rows that this node publishes in a network that it has joined. It creates new
// rows, updates changed ones, and deletes its own rows that are not listed.
func (d *DB) Set(network string, rows []Row, now time.Time) {
	m := d.mine[network]
	if m == nil {
		return
	}
	wanted := make(map[rowKey]bool, len(rows))
	for _, r := range rows {
		k := rowKey{r.Table, r.Key}
		wanted[k] = true
		switch had := d.rows[network][k]; {
		case had == nil || had.deleted || had.owner != d.self:
			d.publish(network, k, networkdb.TableEvent_CREATE, r.Value, now)
		case !bytes.Equal(had.value, r.Value):
			d.publish(network, k, networkdb.TableEvent_UPDATE, r.Value, now)
		}
	}
	for _, k := range d.sortedKeys(network) {
		if r := d.rows[network][k]; r.owner == d.self && !r.deleted && !wanted[k] {
			d.publish(network, k, networkdb.TableEvent_DELETE, r.value, now)
		}
	}
}

// publish writes a row owned by this node and queues the event for the network's members.
// The limits do not apply to this node's own rows.
func (d *DB) publish(network string, k rowKey, kind networkdb.TableEvent_Type, value []byte, now time.Time) {
	d.tableClock++
	r := &row{owner: d.self, time: d.tableClock, value: value}
	e := &networkdb.TableEvent{
		Type: kind, LTime: r.time, NodeName: d.self, NetworkId: network, TableName: k.table, Key: k.key, Value: value,
	}
	if kind == networkdb.TableEvent_DELETE {
		r.deleted, r.reap = true, now.Add(tombstoneAge)
		e.ResidualReapTime = seconds(tombstoneAge)
	}
	d.putRow(network, k, r)
	d.mine[network].queue.put(k, encode(networkdb.MessageType_TABLE_EVENT, e), true)
}

// handleTableEvent applies a table event. syncing is set if it arrived in a bulk synchronization.
func (d *DB) handleTableEvent(e *networkdb.TableEvent, syncing bool, now time.Time) {
	if !follow(&d.tableClock, e.GetLTime()) {
		d.refused++
		return
	}
	network, k := e.GetNetworkId(), rowKey{e.GetTableName(), e.GetKey()}
	m, had := d.mine[network], d.rows[network][rowKey{e.GetTableName(), e.GetKey()}]
	switch {
	case m == nil:
		return
	case e.GetNodeName() == d.self || had != nil && had.owner == d.self && !had.deleted:
		d.defend(e, had, now)
		return
	case !d.attached(e.GetNodeName(), network) || had != nil && e.GetLTime() <= had.time:
		return
	case had == nil && (d.count >= maxRows || d.bytes >= maxBytes):
		d.refused++
		return
	}
	r := &row{owner: e.GetNodeName(), time: e.GetLTime(), value: e.GetValue()}
	relay := true
	switch e.GetType() {
	case networkdb.TableEvent_CREATE, networkdb.TableEvent_UPDATE:
	case networkdb.TableEvent_DELETE:
		left := time.Duration(e.GetResidualReapTime()) * time.Second
		if left <= 0 || left > tombstoneAge {
			left = tombstoneAge
		}
		r.deleted, r.reap = true, now.Add(left)
		relay = had != nil || syncing && left > relayAge
	default:
		return
	}
	d.putRow(network, k, r)
	isQueueFull := syncing && len(m.queue) > relaysWhileSyncing
	if !relay || !m.synced || isQueueFull || d.nodes[r.owner].standing != active {
		return
	}
	if !m.queue.put(k, encode(networkdb.MessageType_TABLE_EVENT, e), false) {
		d.refused++
	}
}

// defend refutes a received event about this node's own rows, which may come from an earlier process
// with the same name, by publishing the correct state with a newer time.
func (d *DB) defend(e *networkdb.TableEvent, had *row, now time.Time) {
	k := rowKey{e.GetTableName(), e.GetKey()}
	gone := had == nil || had.deleted
	switch {
	case had != nil && (e.GetLTime() <= had.time || had.owner != d.self):
	case gone && e.GetType() == networkdb.TableEvent_DELETE:
	case gone && (d.count >= maxRows || d.bytes >= maxBytes || len(d.mine[e.GetNetworkId()].queue) >= maxRelays):
		d.refused++
	case gone:
		d.publish(e.GetNetworkId(), k, networkdb.TableEvent_DELETE, e.GetValue(), now)
	case e.GetNodeName() == d.self && e.GetType() != networkdb.TableEvent_DELETE && bytes.Equal(e.GetValue(), had.value):
		had.time = e.GetLTime() // the peers already have the correct value
	default:
		d.publish(e.GetNetworkId(), k, networkdb.TableEvent_UPDATE, had.value, now)
	}
}

func (d *DB) attached(name, network string) bool {
	n := d.nodes[name]
	if n == nil {
		return false
	}
	a := n.networks[network]
	return a != nil && !a.leaving
}

// visible reports whether readers can see a row: it is not deleted and its owner is reachable.
func (d *DB) visible(r *row) bool {
	if r.deleted {
		return false
	}
	n := d.nodes[r.owner]
	return r.owner == d.self || n != nil && n.standing == active
}

// Published is a row published by another node.
type Published struct {
	Row

	Network string
	// Owner is the node's gossip name.
	Owner string
}

// Others returns the rows of a network published by other reachable nodes, sorted.
func (d *DB) Others(network string) []Published {
	var out []Published
	for _, k := range d.sortedKeys(network) {
		if r := d.rows[network][k]; r.owner != d.self && d.visible(r) {
			out = append(out, Published{Row{k.table, k.key, r.value}, network, r.owner})
		}
	}
	return out
}

// Sync returns a bulk synchronization message with all rows of the given networks that this node has joined,
// and the Lamport time that identifies it. The initiator's message is unsolicited; the peer's reply is not.
func (d *DB) Sync(networks []string, unsolicited bool, now time.Time) (msg []byte, time uint64) {
	d.tableClock++
	m := &networkdb.BulkSyncMessage{LTime: d.tableClock, Unsolicited: unsolicited, NodeName: d.self}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(networks))) {
		if d.mine[id] != nil {
			m.Networks = append(m.Networks, id)
		}
	}
	var events [][]byte
	size := 0
	add := func(own bool) {
		for _, id := range m.GetNetworks() {
			for _, k := range d.sortedKeys(id) {
				if (d.rows[id][k].owner == d.self) != own || size > maxSync {
					continue
				}
				if e := d.syncEvent(id, k, now); e != nil {
					events = append(events, encode(networkdb.MessageType_TABLE_EVENT, e))
					size += len(events[len(events)-1])
				}
			}
		}
	}
	add(true)
	add(false) // rows that do not fit are sent by their owners
	m.Payload = compound(events)
	return encode(networkdb.MessageType_BULK_SYNC, m), m.GetLTime()
}

// syncEvent returns the event for a row in a bulk synchronization, or nil if the row is omitted.
func (d *DB) syncEvent(network string, k rowKey, now time.Time) *networkdb.TableEvent {
	r := d.rows[network][k]
	e := &networkdb.TableEvent{
		Type: networkdb.TableEvent_CREATE, LTime: r.time, NodeName: r.owner, NetworkId: network, TableName: k.table, Key: k.key, Value: r.value,
	}
	if r.deleted {
		e.Type, e.ResidualReapTime = networkdb.TableEvent_DELETE, seconds(r.reap.Sub(now))
		if e.GetResidualReapTime() <= 0 {
			return nil
		}
		return e
	}
	if !d.visible(r) {
		return nil
	}
	return e
}

func seconds(d time.Duration) int32 { return int32(d / time.Second) }

func (d *DB) sortedKeys(network string) []rowKey {
	return slices.SortedFunc(maps.Keys(d.rows[network]), rowKey.compare)
}

// dropRows deletes a node's rows in a network.
func (d *DB) dropRows(network, owner string) {
	for k, r := range d.rows[network] {
		if r.owner == owner {
			d.removeRow(network, k)
			if m := d.mine[network]; m != nil {
				delete(m.queue, k)
			}
		}
	}
}

func (d *DB) putRow(network string, k rowKey, r *row) {
	d.removeRow(network, k)
	if d.rows[network] == nil {
		d.rows[network] = map[rowKey]*row{}
	}
	d.rows[network][k] = r
	d.count++
	d.bytes += size(k, r)
}

func (d *DB) removeRow(network string, k rowKey) {
	r := d.rows[network][k]
	if r == nil {
		return
	}
	d.count--
	d.bytes -= size(k, r)
	delete(d.rows[network], k)
	if len(d.rows[network]) == 0 {
		delete(d.rows, network)
	}
}

func size(k rowKey, r *row) int { return len(k.table) + len(k.key) + len(r.value) + rowOverhead }

// Answer lists the actions that a received message requires.
type Answer struct {
	// Broadcasts must be relayed to all nodes.
	Broadcasts []Broadcast
	// Sync is set if the message was a bulk synchronization.
	Sync *Sync
}

// Sync is a bulk synchronization that another node sent.
type Sync struct {
	From string
	// Networks are the synchronized networks that this node has also joined.
	Networks []string
	// Unsolicited requests this node's rows. Otherwise the message is the reply to this node's
	// request, provided that Time is greater than the request's.
	Unsolicited bool
	Time        uint64
}

// Receive applies a message from another node.
func (d *DB) Receive(msg []byte, now time.Time) (Answer, error) {
	var a Answer
	m, err := decodeMessage(msg)
	if err != nil {
		return a, err
	}
	switch m := m.(type) {
	case *networkdb.NodeEvent:
		if d.handleNodeEvent(m, now) {
			a.Broadcasts = []Broadcast{{m.GetNodeName(), msg}}
		}
	case *networkdb.NetworkEvent:
		if m.GetNodeName() != d.self && d.handleNetworkEvent(m, now) {
			a.Broadcasts = []Broadcast{{m.GetNodeName() + "/" + m.GetNetworkId(), msg}}
		}
	case *networkdb.TableEvent:
		d.handleTableEvent(m, false, now)
	case *networkdb.CompoundMessage:
		for _, one := range m.GetMessages() {
			d.handleNestedEvent(one.GetPayload(), false, now)
		}
	case *networkdb.BulkSyncMessage:
		if !follow(&d.tableClock, m.GetLTime()) {
			d.refused++
			return a, nil
		}
		for _, one := range decodeCompound(m.GetPayload()) {
			d.handleNestedEvent(one, true, now)
		}
		a.Sync = &Sync{From: m.GetNodeName(), Unsolicited: m.GetUnsolicited(), Time: m.GetLTime()}
		for _, id := range d.Networks() {
			if slices.Contains(m.GetNetworks(), id) {
				a.Sync.Networks = append(a.Sync.Networks, id)
			}
		}
	}
	return a, nil
}

// handleNestedEvent applies a table event nested in another message. Other nested types are ignored.
func (d *DB) handleNestedEvent(msg []byte, syncing bool, now time.Time) {
	m, err := decodeMessage(msg)
	if err != nil {
		d.refused++
		return
	}
	if e, ok := m.(*networkdb.TableEvent); ok {
		d.handleTableEvent(e, syncing, now)
	}
}
