// Package kernel provides the functions that the data plane's packages share to inspect and modify the kernel's
// links, addresses and forwarding. They operate on open handles and hold no desired state.
//
//   - report: how the kernel differs from a plan, and whether to repair it
//   - namespace, sysctl: network namespaces that are pinned to files, and their settings
//   - socket: batched rtnetlink requests
//   - links, neighbours: links between namespaces, and neighbour entries
//   - switch, bridgeport, forwards: a namespace whose bridges and VXLAN devices carry networks
//   - flows: tracked connections that must be terminated or rerouted
//
// Callers own every handle, Report and Switch, and use each from one goroutine at a time. Only a Switch keeps state
// between calls: it caches its links until it is closed.
package kernel
