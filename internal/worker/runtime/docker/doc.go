// Package docker holds Docker's rules that are independent of the container runtime, and the messages
// that users and scripts rely on:
//
//   - name.go, id.go, index.go: names, random names, ids, and what they mean
//   - missing.go: not-found errors
//   - merge.go, update.go: a container's configuration from its image's, and changes to it
//   - drivers.go, logoptions.go: log drivers and their options
//   - network.go: the networks that every node has
//   - health.go, signal.go, prune.go: health checks, signals, what a prune may remove
//   - attributes.go, bus.go: events and their subscribers
//
// It does no I/O. The owner of an Index guards it; a Bus may be used from any goroutine; everything
// else is functions of their arguments.
package docker
