// Package mesh implements a node's part of the routing mesh: traffic to a published port of the node reaches a task of
// the service, on whichever node that runs.
//
//   - mesh: the rules that forward a port to its tasks, and their updates
//   - links: the mesh's own network namespace, and its links to the host and the ingress network
//   - ports: reserves published ports, and reports conflicts
//   - bound: ports that are published at specific addresses
//   - source: how a task sees its clients' addresses and replies through the entry node
//   - arrivals: traffic that Docker Engines forward to a task
//
// The data plane owns a Mesh, and an Answering and Arrivals for each task in the ingress network. It gives them their
// plans and calls them under its own lock.
package mesh
