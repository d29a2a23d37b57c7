package containerd

import (
	"fmt"
	"maps"
	"path"
	"slices"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/secrets"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/seed"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
)

// writeFiles stores a container's secrets, configs and scratch paths, with the host IDs of their owners, and its secret
// variables.
func (e *Engine) writeFiles(c *record, all []runtime.File, secretEnv []string, lookupUser func() (specs.User, error)) (err error) {
	archives, files := seed.Take(all, volumespec.ScratchDir)
	for i, f := range files {
		files[i].UID, files[i].GID, err = c.UserNS.ToHost(f.UID, f.GID)
		if err != nil {
			return fmt.Errorf("owner of %s: %w", f.Path, err)
		}
	}
	var scratch []secrets.Scratch
	for _, key := range slices.Sorted(maps.Keys(archives)) {
		user, err := lookupUser()
		if err != nil {
			return err
		}
		target := path.Join("/", key)
		scratch = append(scratch, secrets.Scratch{Target: target, Archive: archives[key], Owner: volumes.DefaultOwner(user, c.rootfs, target)})
	}
	store := e.secrets
	store.MountLabel = c.MountLabel
	if err := store.Write(c.ID, files); err != nil {
		return err
	}
	if err := store.WriteEnv(c.ID, secretEnv); err != nil {
		return err
	}
	return store.WriteScratch(c.ID, scratch, c.UserNS.ToHost)
}
