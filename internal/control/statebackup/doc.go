// Package statebackup defines the format of a swarm backup and how a swarm is restored from one. It
// encodes and decodes a state, and adapts a state for a swarm with a single new manager.
// Encryption, storage and starting the manager are left to the caller.
//
// All functions are pure and may be called from any goroutine.
package statebackup
