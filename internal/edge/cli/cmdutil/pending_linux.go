package cmdutil

import (
	"os"

	"golang.org/x/sys/unix"
)

// hasUnread reports whether a pipe or a socket holds data, without reading it.
func hasUnread(f *os.File) bool {
	n, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCINQ)
	return err == nil && n > 0
}
