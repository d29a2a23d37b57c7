// Package backups decides when the volumes of a slot are backed up and tested, and which backups must be kept.
//
// The unit of a backup is a slot, so that all its volumes are from the same moment. Each slot has its own restic
// repository on a target, with a password that is derived from the target's recovery key.
//
// The package has no state. control/volumebackups calls the nodes, and worker/volumebackup runs restic there.
package backups
