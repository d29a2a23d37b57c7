// Package transfers decides the operations that replace a slot's volumes with another copy: moves, restores, reverts
// and failovers.
//
// All take the same steps, which a record in the swarm's state follows (see skepv1.VolumeTransfer). The new copy is
// made beside the old one. Then the slots are held and the old copy is locked. One write switches the volume
// records: before it the old copy is the truth, and after it the new one. A failure before that write ends with the slots
// on the old copy. After it nothing returns by itself, because tasks may have written. The old copy is kept for a day,
// or after a failover until a user deletes it.
//
// Restores of directories, and of volumes without room for a second copy, are the exception: see inplace.go.
// The transfers of a whole stack form a group: see stack.go.
//
// The package has no state. Its functions read a snapshot or write to a transaction; control/volumemover calls the nodes.
package transfers
