// Package copier directs the distribution of images between nodes.
//
// A Copier serves skep.v1.Images on the leader, only to nodes with a task that uses the image. It assigns the node from
// which each layer is downloaded. For an image that is in no registry, or whose registry is unreachable, it relays the
// metadata from a holder, and the layers too if the nodes cannot reach each other. Run is the leader's controller: it
// follows the state and replicates images that too few nodes have, as core/image/imagecopies decides. Its timers and
// failure records last for one term only.
//
// Storing, reading and verifying image data is left to the nodes; see worker/layers and worker/runtime.
package copier
