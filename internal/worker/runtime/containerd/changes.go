package containerd

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
)

// dockerEnv is the file by which programs recognize that they run in a container.
const dockerEnv = "/.dockerenv"

// createDockerEnv creates dockerEnv in the writable layer of a root file system, before that is mounted.
func createDockerEnv(rootfs []rootMount) error {
	if err := os.WriteFile(filepath.Join(archive.Layers(rootfs)[0], dockerEnv), nil, 0o755); err != nil { //nolint:gosec // Docker's mode
		return fmt.Errorf("create %s: %w", dockerEnv, err)
	}
	return nil
}

// mountpoints returns the paths that the runtime creates in a container's root file system if the image lacks them.
func mountpoints() []string {
	return []string{
		"/etc/" + netconfig.HostnameFile, "/etc/" + netconfig.HostsFile, "/etc/" + netconfig.ResolvFile, "/dev", "/proc", "/sys", dockerEnv,
	}
}

// withoutMountpoints removes the changes that the container did not make: mount points, and the directories that
// changed only because of them.
func withoutMountpoints(changes []container.FilesystemChange) []container.FilesystemChange {
	own := mountpoints()
	out := slices.DeleteFunc(changes, func(c container.FilesystemChange) bool {
		return c.Kind == container.ChangeAdd && slices.Contains(own, c.Path) || c.Kind == container.ChangeModify && c.Path == dockerEnv
	})
	if len(out) == len(changes) {
		return out
	}
	return slices.DeleteFunc(out, func(c container.FilesystemChange) bool {
		return c.Kind != container.ChangeDelete && slices.ContainsFunc(own, func(p string) bool { return path.Dir(p) == c.Path }) &&
			!slices.ContainsFunc(out, func(below container.FilesystemChange) bool { return strings.HasPrefix(below.Path, c.Path+"/") })
	})
}
