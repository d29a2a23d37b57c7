// Package runtime runs containers on one machine. It defines what the agent and the Docker API need
// of a container runtime, in Docker's vocabulary (the types of github.com/moby/moby/api):
//
//   - engine.go: Engine, the union of the interfaces below
//   - containers.go: container lifecycle, networks and inspection
//   - streams.go: logs, attached clients, execs
//   - archives.go: copying files to and from containers
//   - images.go, volumes.go: images and volumes
//   - sandbox.go, bridges.go: the networking that a runtime needs, which worker/dataplane provides
//   - seal.go: the node's keys for encrypting task records
//   - wait.go: a helper with which implementations track callers waiting for a container to exit
//
// There are two implementations: package containerd, and package fake for tests. Package docker holds
// the rules that both follow, package conformance the tests that both pass.
//
// Every method may be called from any goroutine. Errors carry a model.Kind: NotFound, Exists, Conflict
// (wrong state: "container X is not running"), Invalid, Unavailable, Internal; texts are those that
// Docker users know.
package runtime
