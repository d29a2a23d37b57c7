//go:build !unix

package projectfiles

import "io/fs"

// ownerOf returns nothing, because files have no numeric owners here.
func ownerOf(fs.FileInfo) (uid, gid *uint32) { return nil, nil }
