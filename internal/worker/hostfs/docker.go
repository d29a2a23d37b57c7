package hostfs

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// Docker finds the directories of Docker Engine on a host. The zero value redirects no path.
type Docker struct {
	// DataRoot is Skep's.
	DataRoot string
	// Root is prepended to the paths of the host; tests set it.
	Root string
}

// Redirect returns the path in Skep's data root that stands for one below hostpath.DockerDirs, if the host lacks that
// directory and the data root has the path. It returns any other path as it is.
func (d Docker) Redirect(path string) string {
	dir := hostpath.DockerDir(path)
	if dir == "" || d.DataRoot == "" || d.has(dir) {
		return path
	}
	own := filepath.Join(d.DataRoot, strings.TrimPrefix(filepath.Clean(path), hostpath.DockerRoot))
	if missing(own) {
		return path
	}
	return own
}

// Stale returns those of hostpath.DockerDirs that a Docker Engine has left which does not run.
func (d Docker) Stale() []string {
	if d.engineRuns() {
		return nil
	}
	return slices.DeleteFunc(hostpath.DockerDirs(), func(dir string) bool { return !d.has(dir) || d.isOwn(dir) })
}

// has reports whether a directory of the host has entries. A mount may have created an empty one.
func (d Docker) has(dir string) bool {
	f, err := os.Open(d.Root + dir)
	if err != nil {
		return false
	}
	defer f.Close()               //nolint:errcheck // only read from
	names, _ := f.Readdirnames(1) // an empty directory is an error
	return len(names) > 0
}

// isOwn reports whether a directory is that of Skep's data root, as with a link to it.
func (d Docker) isOwn(dir string) bool {
	theirs, err := os.Stat(d.Root + dir)
	own, ownErr := os.Stat(filepath.Join(d.DataRoot, filepath.Base(dir)))
	return err == nil && ownErr == nil && os.SameFile(theirs, own)
}

func (d Docker) engineRuns() bool {
	text, _ := os.ReadFile(d.Root + "/var/run/docker.pid") // without it, there is no process
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	return err == nil && !missing("/proc/"+strconv.Itoa(pid))
}
