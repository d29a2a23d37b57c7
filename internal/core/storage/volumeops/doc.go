// Package volumeops has the commands with which users decide about the data of a service, each with all its checks.
// The RPCs run them in the swarm's transactions, and package remedy tries them on a copy of the state.
//
// The package is pure, and has no state. Packages volumes, transfers, standby, backups and hostdirs own the records.
package volumeops
