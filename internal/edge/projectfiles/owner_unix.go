//go:build unix

package projectfiles

import (
	"io/fs"
	"os"
	"strconv"
	"syscall"
)

// ownerOf returns the user and the group of a file. Each is nil if it is root's or the deploying user's, whose IDs mean
// nothing in a container.
func ownerOf(info fs.FileInfo) (uid, gid *uint32) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return nil, nil
	}
	foreign := func(id uint32, own int, sudoVariable string) *uint32 {
		if caller, _ := os.LookupEnv(sudoVariable); id == 0 || int(id) == own || strconv.Itoa(int(id)) == caller {
			return nil
		}
		return &id
	}
	return foreign(st.Uid, os.Getuid(), "SUDO_UID"), foreign(st.Gid, os.Getgid(), "SUDO_GID")
}
