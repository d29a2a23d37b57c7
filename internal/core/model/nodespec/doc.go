// Package nodespec reads what nodes report of themselves, and has the timing of their heartbeats and leases.
package nodespec
