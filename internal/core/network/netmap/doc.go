// Package netmap decides which network records each node needs: endpoints, the service VIPs
// and published ports they back, and the nodes they run on.
//
// A Map tracks the stored records and reports, for every change, which nodes must be notified
// of which records. It then builds an incremental update for each node. A Map has a single
// owner, and a new leader rebuilds it from the store. The cost of a change grows with the number
// of nodes in the affected network, not with the size of the swarm. Package control/dispatcher
// delivers the updates, core/network/alloc allocates addresses, and core/network/netplan computes the kernel state.
package netmap
