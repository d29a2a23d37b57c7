package netdb

import "time"

// Limits on the state that other nodes can make this node store. Input beyond a limit is ignored and
// counted (Stats.Refused). Bulk synchronization delivers it again once there is room.
const (
	// maxNodes bounds the number of other nodes that are tracked. It includes those that left,
	// which are evicted first.
	maxNodes = 1 << 14
	// maxAttachments bounds the attachments of all other nodes to networks.
	maxAttachments = 1 << 18
	// maxRows bounds the number of rows in all networks, including tombstones. maxBytes bounds
	// their total size.
	maxRows  = 1 << 18
	maxBytes = 128 << 20
	// maxRelays bounds, per network, the events from other nodes that are queued for relaying.
	maxRelays = 4096
	// maxSync bounds the bytes of rows in a bulk synchronization and of attachments in a State. Beyond it,
	// entries from nodes other than the sender are omitted. Receivers reject messages larger than 20 MiB.
	maxSync = 16 << 20
	// maxName bounds names and ids, maxValue the value of a row.
	maxName  = 256
	maxValue = 16 << 10
	// maxTime bounds the clocks. A message with a greater time is ignored, because adopting that
	// time would bring the clock close to overflow.
	maxTime = 1 << 62
	// maxStep bounds how far one message can advance a clock. Clocks start at zero or at the
	// Unix time in seconds.
	maxStep = 1 << 40
	// rowOverhead is the size of a row excluding its key and value.
	rowOverhead = 200
	// entryOverhead is the size of an attachment in a State excluding its names.
	entryOverhead = 24
)

// Retention periods and relay thresholds, matching Docker's.
const (
	// tombstoneAge is how long a deleted row is retained.
	tombstoneAge = 30 * time.Minute
	// leavingAge is how long an attachment is retained after its node left the network.
	leavingAge = tombstoneAge + 25*time.Second
	// failedRowsAge is how long the rows of a failed node are retained in case it recovers.
	failedRowsAge = 30 * time.Minute
	// goneAge is how long a node that failed or left is retained.
	goneAge = 24 * time.Hour
	// relayAge is the remaining lifetime that the tombstone of an unknown row must exceed to
	// be relayed.
	relayAge = 5 * time.Minute
	// relaysWhileSyncing is the queue length above which events from a bulk synchronization
	// are no longer relayed.
	relaysWhileSyncing = 500
)

const (
	retransmitMult = 4
	// packetSize is the maximum size of a packet of events. compoundHeader and eventHeader are
	// the framing overhead per packet and per event.
	packetSize     = 1400
	compoundHeader = 5
	eventHeader    = 4
)
