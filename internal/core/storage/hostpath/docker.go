package hostpath

import (
	"path"
	"slices"
)

// DockerRoot is the data root of Docker Engine.
const DockerRoot = "/var/lib/docker"

// DockerDirs returns the directories below DockerRoot that tools mount, and that Skep's data root has in the same layout.
func DockerDirs() []string { return []string{DockerRoot + "/containers", DockerRoot + "/volumes"} }

// DockerDir returns the one of DockerDirs that contains a path, or "".
func DockerDir(p string) string {
	dirs := DockerDirs()
	if i := slices.IndexFunc(dirs, func(dir string) bool { return path.IsAbs(p) && Within(dir, p) }); i >= 0 {
		return dirs[i]
	}
	return ""
}

// IsDockerSocket reports whether a path is that of Docker Engine's socket.
func IsDockerSocket(p string) bool { return p == "/var/run/docker.sock" || p == "/run/docker.sock" }
