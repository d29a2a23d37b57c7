// Package restores finds the backups that a user means, and the data that must be restored together. It judges the
// backup that a restore has selected: whether it may lack the data that the user means, and
// what has happened in its stack since. It also says which data is left to return to after a service is removed, and
// which backups the copy of a stack gets. Its functions read an immutable snapshot or edit a transaction, and keep no
// state.
package restores
