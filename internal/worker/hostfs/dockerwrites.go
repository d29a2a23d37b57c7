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

	"github.com/skep-dev/skep/internal/core/hostpath"
)

// writesTimeout bounds the search for Docker's containers, whose mounts may be on a file system that does not respond.
const writesTimeout = time.Second

// Writes returns those of some paths whose data a running container of Docker Engine has mounted for writing, in whole
// or in part. It returns none if that takes long to find out.
//
// It reads the bundles of the containers. A request to Docker's socket could hang, or make systemd start Docker.
func (d Docker) Writes(ctx context.Context, paths []string) []string {
	paths = slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return !hostpath.MayHoldData(path) })
	if len(paths) == 0 || d.DataRoot == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, writesTimeout)
	defer cancel()
	found, _ := interruptibly(ctx, func() ([]string, error) { // the result only serves a warning
		sources := d.writableSources()
		return slices.DeleteFunc(paths, func(path string) bool {
			path = resolve(path)
			return !slices.ContainsFunc(sources, func(source string) bool { return hostpath.Overlap(source, path) })
		}), nil
	})
	return found
}

// writableSources returns the sources of the writable bind mounts of Docker's running containers. Each container has a
// shim, whose working directory is its bundle, in containerd's namespace moby.
func (d Docker) writableSources() (sources []string) {
	processes, _ := filepath.Glob(d.Root + "/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		if name, _ := os.ReadFile(process + "/comm"); !strings.HasPrefix(string(name), "containerd-shim") { // or it has ended
			continue
		}
		if bundle, _ := os.Readlink(process + "/cwd"); !strings.HasPrefix(filepath.Base(filepath.Dir(bundle)), "moby") {
			continue
		}
		var spec specs.Spec
		if data, err := os.ReadFile(process + "/cwd/config.json"); err != nil || json.Unmarshal(data, &spec) != nil {
			continue
		}
		for _, m := range spec.Mounts {
			readOnly := slices.Contains(m.Options, "ro") || slices.Contains(m.Options, "rro")
			if m.Type == "bind" && !readOnly && hostpath.MayHoldData(m.Source) {
				sources = append(sources, resolve(m.Source))
			}
		}
	}
	return sources
}
