// Package projectfiles converts the relative bind mounts of a compose project into what a swarm can deliver to any node.
// A path becomes read-only configs and secrets that follow the release, a volume that is filled once, or a scratch path.
//
// [New] reads the project, decides, and fails if a change would not reach the services. [Plan.Apply] rewrites the stack.
// The package reaches the swarm only through [State], reads no file outside the project's directory or its git
// repository, and keeps no state.
package projectfiles
