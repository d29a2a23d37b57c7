// Package constraint parses placement constraints and matches them against nodes. It has no state, and leaves
// the choice among the matching nodes to core/task/sched.
package constraint
