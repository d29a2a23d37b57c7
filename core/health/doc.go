// Package health is the one definition of what is wrong with a swarm. [Evaluate] turns a snapshot, the leader's
// observations and a time into the report that `skep status`, `ls`, `explain`, `deploy`, metrics and the web UI show.
//
// The rule: if the clients of a service have failed for 15 seconds, the report names a problem; if they are served
// and nothing is broken, it names none. A known failure is a problem at once. A state that normally passes, such as
// a task that starts, becomes one after a grace period.
//
// Each kind of problem is one function in its own file, listed in sources. A problem that has a known cause is
// attached to that cause instead of being listed.
//
// The package is pure. [Observer] holds what the leader remembers, and leaves locking to its caller.
package health
