// Package layers transfers image layers directly between nodes, over the swarm's mutual TLS.
//
// A Client asks the leader for the source of each layer (control/copier), and resumes from another source, or from the
// layer's origin, if that one fails. A Server sends the layers that its node has or is still downloading, to the nodes
// that the leader names. Neither verifies the data: the runtime does, before it stores a layer.
package layers
