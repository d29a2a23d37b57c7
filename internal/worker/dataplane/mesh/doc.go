// Package mesh is a node's part of the routing mesh: what comes to a published port of the node reaches a
// task of the service, on whatever node that runs.
//
//   - mesh: the rules that lead from a port to the tasks, and their changes
//   - links: the mesh's own network namespace, and its links to the host and the ingress network
//   - ports: holds published ports, and says who else has one
//   - bound: ports that are published at single addresses
//   - source: how a task sees its clients' addresses, and answers by the node that they came in at
//   - arrivals: what Docker Engines lead to a task
//
// The data plane owns a Mesh, and an Answering and Arrivals for each task in the ingress network. It gives
// them their plans and calls them under its own lock.
package mesh
