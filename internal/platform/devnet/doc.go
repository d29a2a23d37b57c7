// Package devnet runs a swarm on one host for experiments and tests. Every node is a full daemon in its own network
// namespace, with its own address, directories, containerd and cgroups, on a bridge private to the swarm.
//
// All state is on disk under Config.Dir and in the kernel, guarded by a lock file per swarm, so multiple processes
// may use the package concurrently. It does not depend on the daemon's code: it starts a binary, waits for its
// socket to respond, and leaves forming the swarm to the function passed to Up.
package devnet
