// Package slow divides the unit tests into two tiers. `go test -short` runs the short tier, and `make unit-slow` runs the
// tests that call this package at their full length.
//
// Call it in the body of a Test function, not in a helper: tools/slowtests finds the slow tier in the source.
package slow

import "testing"

// Reason is the message of a test that Skip has skipped.
const Reason = "slow test: run it without -short"

// Skip leaves a test or a subtest out of the short tier. Use it for those that take two seconds or more.
func Skip(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip(Reason)
	}
}

// Pick returns short in the short tier, and otherwise full. It gives a long randomized test a short run.
func Pick[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}
