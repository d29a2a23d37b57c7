package cmdutil

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// bringsData reports whether a pipe or a socket holds data or is about to, without reading it.
func bringsData(f *os.File, info os.FileInfo) bool {
	n, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCINQ)
	return err == nil && n > 0 || isOutputOfSibling(info)
}

// isOutputOfSibling reports whether a pipe is the standard output of another child of our parent, as in a pipeline of a shell.
// The idle pipe that ssh or a CI runner gives to every command is not.
func isOutputOfSibling(pipe os.FileInfo) bool {
	if pipe.Mode()&os.ModeNamedPipe == 0 { // a socket may be both the input and the output of all commands
		return false
	}
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", os.Getppid())) // without the list, only data counts
	for pid := range strings.FieldsSeq(string(children)) {
		if output, err := os.Stat("/proc/" + pid + "/fd/1"); err == nil && os.SameFile(output, pipe) {
			return true
		}
	}
	return false
}
