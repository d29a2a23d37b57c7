// Package storage holds the model-based test of volumes. It applies random compose edits, moves, restores, state restores
// and node failures to a leader with simulated nodes, and checks on the nodes' disks which data each task gets.
//
// The package has only tests. `make sim-volumes` runs many more sequences than `make test`.
package storage
