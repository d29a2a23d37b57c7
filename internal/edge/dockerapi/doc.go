// Package dockerapi serves the Docker Engine HTTP API: the endpoints of the swarm
// (swarm, nodes, services, tasks, secrets, configs, their logs), of networks, and of
// the daemon (info, version, events), and Skep's own under /skep/v1. It decodes,
// converts (package convert), calls the leader through the node, and encodes.
//
// Swarm state is read from the leader or from this manager's replica. An API itself
// holds only in-memory state: the locations of execs on other nodes, recent swarm
// events, a cache of image lookups and the role rules. It is safe for concurrent use,
// but Register must be called before it serves. Package local serves this node's
// containers, images and volumes, httpapi handles HTTP, and control/ops validates changes.
package dockerapi
