// Package volumes keeps a node's volumes, and turns what users write behind -v, --mount and --tmpfs into
// mounts that an OCI runtime understands.
//
// A volume is a directory below Config.Dir and a record. A Store owns both and may be used from any
// goroutine; nobody else writes there but the containers that have the volume mounted. Which these are
// Config.Users says.
//
// Parts: volumes.go makes, lists and removes volumes; mounts.go resolves what a new container wants
// mounted; options.go says what a volume with options is, and attach.go mounts it while it is used;
// anonymous.go looks after volumes that nobody named; fill.go gives a new volume what the image has in its
// place, and staging.go makes that atomic; lost.go notices a volume whose directory is gone.
package volumes
