// Package ops implements the use cases of a swarm: the operations that clients request on
// nodes, services, tasks, networks, secrets, configs and the cluster itself. Each is
// validated and then runs as one transaction on the replicated state. Every API calls
// these, on the leader.
//
// An Ops has no state of its own and is safe for concurrent use. A read sees one snapshot
// that includes every write acknowledged before it, and writes are serialized by the State.
// Errors carry gRPC statuses with the messages that Docker uses. Package platform/wire
// authenticates and authorizes callers; the deciders act on the changes.
package ops
