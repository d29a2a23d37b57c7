// Package recovery prepares for the loss of a manager's data and helps to recover from it: automatic backups, the
// examination of a data root for `skep recover`, and rebuilding an identity from the raft log or a backup. Package node
// decides when these run; control/statebackup defines the format of backups.
package recovery
