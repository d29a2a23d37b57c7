// Package ocispec describes a container to the OCI runtime. New and Exec are functions of the
// container's configuration, the machine and the container's root file system: they read nothing
// else, keep nothing and may be called from any goroutine.
//
//   - container.go: what a specification is made from
//   - spec.go: the specification and its namespaces
//   - process.go: the processes of a container, its first one and those of execs
//   - user.go: users and groups by name
//   - security.go, capabilities.go, seccomp.go, apparmor.go: what a container may do
//   - limits.go, rlimits.go: what it may use
//   - mounts.go, devices.go: what it sees
//
// What a machine can do is found out by package containerd, which also loads AppArmor profiles.
package ocispec
