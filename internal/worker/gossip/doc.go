// Package gossip publishes this node's endpoints to the Docker Engines in the swarm using their own protocol: it
// joins their memberlist cluster and maintains core/network/netdb's replica of their tables.
//
// Gossip.Run owns all state. While the swarm has Docker Engines, it listens on the gossip port and publishes the
// latest state from SetSession and SetRows; otherwise it is idle and has no open sockets. Rows from Docker nodes are
// replicated but never programmed into the kernel: Skep nodes receive all endpoints from their managers.
// docs/format/gossip.md describes the messages, and docs/decisions the rationale.
package gossip
