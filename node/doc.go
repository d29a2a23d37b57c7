// Package node assembles one process: its identity and membership of a swarm, the
// roles that follow from its certificate, the servers, the agent and the APIs, and their
// orderly startup and shutdown. The components' behavior is left to their own packages.
//
// A mutex guards the state of the membership (inactive, pending, active, locked, error),
// so that the API can read it at any time. Requests that change it wait for each other.
//
// The parts of every node are made in cmd/skep/daemon.go and given by Config: the
// container runtime, the data plane, the network. What a manager runs besides is made in
// manager.go.
package node
