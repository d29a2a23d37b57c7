// Package probe tests the data path between nodes with packets that travel as those of containers do.
//
// A path is one transport: plain VXLAN, VXLAN in ESP, or the WireGuard device of one network. On VXLAN, probes use a
// device of their own with the network identifier 0 and the port of the real networks. On WireGuard they are IPv6
// packets between the nodes' tunnel addresses. Either way no container sees them, and no network policy applies.
//
// A request is small or has the full MTU; a reply is always small, and goes only to a known peer. Each round probes a
// bounded number of peers, so the cost for a node does not depend on the size of the swarm. Whether a silent peer
// should have answered is for the leader to judge (core/status/health).
//
// prober.go schedules and evaluates, packet.go is the format, and socket.go reaches the kernel.
package probe
