package cmdutil

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// bringsData reports whether a pipe or a socket holds data or is about to, without reading it.
func bringsData(f *os.File, info os.FileInfo) bool {
	n, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCINQ)
	hasData := err == nil && n > 0
	return hasData || info.Mode()&os.ModeNamedPipe != 0 && isOutputOfCommand(f)
}

// isOutputOfCommand reports whether a pipe is the standard output of another process, as in a pipeline of a shell. The
// idle pipe that ssh or a CI runner gives to every command is not.
func isOutputOfCommand(pipe *os.File) bool {
	name, err := os.Readlink(fmt.Sprint("/proc/self/fd/", pipe.Fd()))
	if err != nil {
		return false
	}
	isPipe := func(path string) bool {
		target, _ := os.Readlink(path) // unlike Stat, it cannot hang on the file of another process
		return target == name
	}
	if isPipe("/proc/self/fd/1") { // as for $(…) in a shell whose standard input is closed
		return false
	}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	return slices.ContainsFunc(processes, func(dir string) bool { return isPipe(dir + "/fd/1") })
}
