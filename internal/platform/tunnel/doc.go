// Package tunnel carries bytes between a manager and a handler on any node, in both
// directions, over the gRPC service skep.v1.Tunnels.
//
// The initiator calls Open, and the node calls Accept for each tunnel request that it receives; each then has a
// Conn. One goroutine may read a Conn while others write to it, and a slow reader applies backpressure to the other
// end. control/tunnelbroker relays between the two ends.
//
// OpenForTask and ServeTask are the two ends of a Conn in the other direction, from a node to the leader.
package tunnel
