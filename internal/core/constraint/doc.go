// Package constraint parses placement constraints and matches them against nodes. It has no state.
package constraint
