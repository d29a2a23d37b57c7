// Package backups decides when the volumes of a slot are backed up and tested, and which backups must be kept.
//
// The unit of a backup is a slot, or the slots that share data, so that all of that is from the same moment. Each has
// one series of backups: a restic repository on a target, with a password that is derived from the target's recovery key.
//
// The package has no state. control/volumebackups calls the nodes, and worker/volumebackup runs restic there.
package backups
