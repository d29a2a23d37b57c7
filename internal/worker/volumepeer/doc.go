// Package volumepeer copies a volume directly from one node to another, over the swarm's mutual TLS.
//
// The leader authorizes each connection with a ticket, which it gives to both nodes, and asks the sender for each round.
// A copy ends with the leader's calls. A Server is safe for concurrent use. Package treecopy reads and writes the files,
// and control/volumemover relays them if the nodes cannot reach each other.
package volumepeer
