// Package volumes keeps a node's volumes, and turns what users write behind -v, --mount and --tmpfs into
// mounts that an OCI runtime understands.
//
// A volume is a directory below Config.Dir and a record. A Store owns both and is safe for concurrent use. The only
// other writers are the containers that mount the volume, which Config.Users reports.
//
// Files: volumes.go creates, lists and removes volumes; mounts.go resolves a new container's mounts; options.go
// interprets volume options, and attach.go mounts such volumes while they are in use; anonymous.go handles
// anonymous volumes; fill.go populates a new volume from the image, and staging.go makes that atomic; lost.go
// detects a volume whose directory is missing. transfer.go replaces a volume with another copy, lock.go keeps containers
// and removals away from it, and describe.go and contents.go answer the leader and the backups. room.go lets a volume
// leave a full disk. owndisk.go and stash.go replace a volume that has a file system of its own.
//
// Docker's volumes: import.go copies and installs them, importreturn.go gives them back, and localcopies.go runs the
// rounds.
//
// Standby copies: capture.go reads the source, standby.go receives and seals, and trim.go deletes the unsealed directory.
// manifests.go stores checksums and damage, which scrub.go finds in the background and verify.go before a failover.
//
// The volumes of plugins have records and directories too: drivers.go creates, finds and removes them, and
// drivermount.go mounts them.
package volumes
