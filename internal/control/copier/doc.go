// Package copier copies images from nodes that have them to nodes that need them: images that were built
// or loaded on one node, and images whose registry is unreachable.
//
// A Copier serves skep.v1.Images on the leader. It relays the files of an image from a holder to the
// requesting node, since nodes may be unable to reach each other, and only to nodes with a task that uses
// the image. Run is the leader's controller: it follows the state and replicates images that too few nodes
// have, as core/copies decides. Its timers and failure records last for one term only.
//
// Storing, reading and verifying image data is left to the nodes; see worker/agent and worker/runtime.
package copier
