// Package containerd runs containers through containerd: either its own, a supervised child process that
// outlives the daemon, or an external one. The package itself implements the container lifecycle: record.go and
// load.go (container state), create.go, start.go, exit.go, stop.go, health.go, networks.go, and boot.go,
// reconcile.go and sweep.go, which recover from interrupted operations. Everything else is in subpackages that
// do not depend on the engine:
//
//   - archive: copying files to and from containers
//   - build: image builds, run by a separate program
//   - execs: processes of `docker exec` and of health checks
//   - images: images and their names
//   - netconfig: a container's networks, links, hosts and resolv.conf, computed from its record
//   - ocispec: the specification that the OCI runtime makes a container from
//   - plugins: managed plugins
//   - records: the database of persistent state, with backup copies
//   - registries: registry access
//   - secrets: secrets and configs, in memory
//   - shortfilter: optimization of compiled seccomp filters
//   - spool: output buffering for slow clients
//   - supervise: containerd's process, and the choice of the OCI runtime
//   - volumes: volumes and all other container mounts
//
// A container is a snapshot and a record. Only while it runs does containerd know a
// container and a task for it, made from the record at start and deleted at exit. Tasks
// are grouped in sandboxes, one shim process to each (package shim).
//
// Engine.mu guards in-memory state and is never held across I/O. A subpackage may hold its own lock while it
// calls back into the engine to find an object's users, so subpackages must not be called with Engine.mu held
// unless their package comment allows it. Every state transition (start, exit, pause, removal) acquires the container,
// which serializes transitions; stopping only sends signals and waits, so it does not. Networking is left to
// runtime.Network.
package containerd
