// Package timeline records what happened in the swarm. It derives events from changes of the state, stores them in a
// bounded set of records, and lists those that a user may see. It keeps no state; control/eventlog feeds it.
package timeline
