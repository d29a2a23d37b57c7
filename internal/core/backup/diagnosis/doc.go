// Package diagnosis recommends how to recover a node whose swarm is not working. It turns the
// Facts read from the node's data root into advice with the commands to run. It does no
// I/O and has no state; its functions are pure and may be called from any goroutine.
package diagnosis
