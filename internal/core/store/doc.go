// Package store holds the swarm's state: immutable snapshots of indexed tables, transactions that produce the next
// snapshot, and conversion to and from raft log entries and raft snapshots.
//
// A Snapshot is immutable and safe for concurrent use. It owns the records that it returns: clone them before
// editing. A Tx must be used by only one goroutine. Package control/replica owns the current snapshot and
// replicates it.
package store
