// Package netdb is one node's replica of the tables that Docker nodes gossip: the nodes, the
// networks that each has joined, and the rows that each publishes in those networks.
//
// It decides how a message changes the replica, what to relay and when entries expire, and it
// encodes and decodes the messages (docs/format/gossip.md). A DB is not safe for concurrent
// use; worker/gossip owns it and does the sending. Any holder of the gossip keys can forge
// messages, so rows are unverified claims of other nodes, and the limits in limits.go bound
// the memory that they can use.
package netdb
