package hostfs

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// writesTimeout bounds the search for Docker's containers, whose mounts may be on a file system that does not respond.
const writesTimeout = time.Second

// shortID is the length of a container's ID in `docker ps`.
const shortID = 12

// Writes returns those of some paths that have Writers. It returns none if that takes long to find out.
func (d Docker) Writes(ctx context.Context, paths []string) []string {
	ctx, cancel := context.WithTimeout(ctx, writesTimeout)
	defer cancel()
	writers, _ := interruptibly(ctx, func() (map[string][]string, error) { return d.Writers(paths), nil }) // it only serves a warning
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return len(writers[path]) == 0 })
}

// Writers returns, for each of some paths, the short IDs of the running containers of Docker Engine that have mounted
// its data for writing, in whole or in part. It blocks while a file system does not respond.
//
// It reads the bundles of the containers. A request to Docker's socket could hang, or make systemd start Docker.
func (d Docker) Writers(paths []string) map[string][]string {
	paths = slices.DeleteFunc(slices.Sorted(slices.Values(paths)), func(path string) bool { return !hostpath.MayHoldData(path) })
	if len(paths) == 0 || d.DataRoot == "" {
		return nil
	}
	mounts := d.writableMounts()
	if len(mounts) == 0 {
		return nil
	}
	writers := map[string][]string{}
	for _, path := range slices.Compact(paths) {
		resolved := resolve(path)
		file, _ := os.Stat(path) // without it, only the names are compared
		for _, m := range mounts {
			overlaps := m.source != "" && hostpath.Overlap(m.source, resolved)
			if (overlaps || os.SameFile(m.file, file)) && !slices.Contains(writers[path], m.container) {
				writers[path] = append(writers[path], m.container)
			}
		}
	}
	return writers
}

// dockerMount is a writable bind mount of one of Docker's containers.
type dockerMount struct {
	container string
	// source is "" for a path that holds no data under its own name, such as that of a volume.
	source string
	// file is the source as Docker sees it, or nil. It identifies the directory that a volume binds.
	file os.FileInfo
}

// writableMounts returns those of Docker's running containers. Each container has a shim, whose working directory is its
// bundle, in containerd's namespace moby.
func (d Docker) writableMounts() (mounts []dockerMount) {
	processes, _ := filepath.Glob(d.Root + "/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		if name, _ := os.ReadFile(process + "/comm"); !strings.HasPrefix(string(name), "containerd-shim") { // or it has ended
			continue
		}
		bundle, _ := os.Readlink(process + "/cwd")
		if !strings.HasPrefix(filepath.Base(filepath.Dir(bundle)), "moby") {
			continue
		}
		var spec specs.Spec
		if data, err := os.ReadFile(process + "/cwd/config.json"); err != nil || json.Unmarshal(data, &spec) != nil {
			continue
		}
		for _, m := range spec.Mounts {
			readOnly := slices.Contains(m.Options, "ro") || slices.Contains(m.Options, "rro")
			if m.Type != "bind" || readOnly {
				continue
			}
			id := filepath.Base(bundle)
			one := dockerMount{container: id[:min(len(id), shortID)]}
			if hostpath.MayHoldData(m.Source) {
				one.source = resolve(m.Source)
			}
			one.file, _ = os.Stat(process + "/root" + m.Source)
			mounts = append(mounts, one)
		}
	}
	return mounts
}
