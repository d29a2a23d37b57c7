// Package raftstore stores a manager's durable state: encrypted (sealed) records and the raft write-ahead log with its
// snapshots, in SwarmKit's on-disk layout.
//
// A Log is owned by one goroutine, except that SaveSnapshotFile and Purge may run concurrently in another. Seal and
// Open are stateless. The caller (control/replica) manages the keys and their rotation.
package raftstore
