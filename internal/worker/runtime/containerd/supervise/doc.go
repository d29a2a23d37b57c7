// Package supervise manages a node's container runtime: Skep's own containerd, and the OCI runtime chosen for the
// host.
//
// A Containerd is one process, which outlives the daemon. A single caller calls Start until it succeeds, and then Run;
// all other methods are safe for concurrent use. Containers are left to the caller, which must remove them before Stop.
//
// Files: containerd.go finds or starts the process; run.go restarts it when it exits or loses its socket, and
// stops it; data.go checks its databases before a start; runtime.go probes crun and runc.
package supervise
