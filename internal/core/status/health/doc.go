// Package health is the single definition of a swarm's problems. [Evaluate] turns a snapshot, the leader's
// observations and a time into the report that `skep status`, `ls`, `explain`, `deploy`, metrics and the web UI show.
//
// The rule: if requests to a service have been failing for 15 seconds, the report lists a problem; if they succeed
// and nothing is broken, it lists none. A known failure is a problem immediately. A transient state, such as a
// starting task, becomes one after a grace period.
//
// Each kind of problem is one function in its own file, listed in sources. A problem that has a known cause is
// attached to that cause instead of being listed.
//
// The package is pure. [Observer] holds the leader's observations, and leaves locking to its caller.
package health
