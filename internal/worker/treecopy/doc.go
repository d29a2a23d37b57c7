// Package treecopy copies a directory tree to another node while it is in use, in rounds that each send what has
// changed. A round after the last writer has stopped makes the copy exact: owners, modes, modification times, holes, hard
// links, special files and extended attributes, which include ACLs. SELinux labels belong to the node, and are left out.
//
// A Sender and Receive each keep an index of the copy in memory, for one connection. A new connection begins with the
// receiver's index, which it builds from its disk, so an interrupted copy continues.
//
// The receiver's index can be stored as a Manifest, against which the copy is verified later.
//
// Neither side trusts its input. A container may change the source tree at any time, so the sender follows no links. The
// receiver writes only into directories that it has created itself.
package treecopy
