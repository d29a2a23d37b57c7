// Package restores judges the backup that a restore has selected: whether it may lack the data that the user means, and
// what has happened in its stack since. Its functions read an immutable snapshot, and keep no state.
package restores
