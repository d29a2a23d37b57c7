// Package imagecopies decides which nodes keep replicas of images that are in no registry, so that losing
// one node does not prevent tasks from restarting.
//
// Decide is the decider, and Look builds its View from the swarm's state. The leader adds what the state
// does not record: how long each condition has lasted, and which nodes failed to receive an image. The
// kept images are listed in a single resource of kind Kind, which records.go reads and writes. Package
// control/copier performs the copying.
//
// Sources decides from which node each download of a layer comes.
package imagecopies
