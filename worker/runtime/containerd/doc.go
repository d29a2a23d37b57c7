// Package containerd runs containers through containerd: its own, which it supervises as
// a child that outlives it, or one that is there already. What it holds itself is the life
// of a container: record.go and load.go (what is known of it), create.go, start.go, exit.go,
// stop.go, exec.go, health.go, networks.go, and reconcile.go and sweep.go, which put right what
// was cut short. Everything else is a room of its own that knows nothing of containers:
//
//   - archive: files that are copied out of a container and into it
//   - build: builds of images, by a program of its own
//   - images: images and their names
//   - ocispec: the specification that the OCI runtime makes a container from
//   - records: the database of what outlives the daemon, with copies
//   - registries: how registries are reached
//   - secrets: secrets and configs, in memory
//   - shortfilter: compiled seccomp filters, made quicker
//   - spool: output on its way to a slow client
//   - supervise: containerd's process, and the choice of the OCI runtime
//   - volumes: volumes, and all that a container has mounted
//
// A container is a snapshot and a record. Only while it runs does containerd know a
// container and a task for it, made from the record at start and deleted at exit. Tasks
// are grouped in sandboxes, one shim process to each (package shim).
//
// Engine.mu guards what is in memory and is never held across I/O. A room may hold its own lock
// while it asks the engine who uses something, so nobody calls a room with Engine.mu held.
// Whoever steps a container from one state to the next (start, exit, pause, removal) acquires
// it, so that steps follow one another; stopping only sends signals and waits, and does not.
// Networks are the runtime.Network's business.
package containerd
