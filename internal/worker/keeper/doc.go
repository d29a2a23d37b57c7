// Package keeper provides the services that containers need even while no daemon runs: it serves their DNS queries
// and kills those whose lease has expired. One small process per node, the keeper, does this; a Keeper is the
// daemon's client for it.
//
// The daemon opens each container's resolver sockets and passes them to the keeper, so queries are not lost when
// either process exits: they queue in the socket for the next reader. Both processes hold the keeper's full state.
// A starting daemon finds the keeper by its control socket, recovers the resolver sockets, and replaces the keeper
// if a different binary is installed. The keeper exits when it is idle and no daemon is connected, or when its
// control socket is removed.
//
// All methods are safe for concurrent use. Package names defines how names resolve; the caller decides which
// containers get leases and for how long.
package keeper
