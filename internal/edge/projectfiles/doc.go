// Package projectfiles converts the relative bind mounts of a compose project into what a swarm can deliver to any node:
// files into configs and secrets, and data directories into volumes.
//
// [New] reads the project and decides, and [Plan.Apply] rewrites the stack. The package does not contact the swarm, reads
// no file outside the project's directory, and keeps no state.
package projectfiles
