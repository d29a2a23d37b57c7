// Package nodespec reads what nodes report of themselves, and has the timing of their heartbeats and leases.
// It has no state, and leaves decisions to the packages that import it.
package nodespec
