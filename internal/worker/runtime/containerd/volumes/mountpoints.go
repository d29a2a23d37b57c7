package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// CreateMountPoints creates the missing mount points in project volumes, where they remain. runc cannot create them in
// a read-only mount, and crun makes files that only root can read. all are the container's mounts, outer ones first.
func (s *Store) CreateMountPoints(volumes []Mount, all []specs.Mount) error {
	for _, outer := range volumes {
		if v := s.get(outer.Name); v == nil || v.external() || !ofProject(v.Labels) {
			continue
		}
		for i, inner := range all {
			if enclosing(all[:i], inner.Destination) != outer.Destination {
				continue
			}
			if err := s.createMountPoint(outer, inner); err != nil {
				return fmt.Errorf("create mount point %s in volume %s: %w", inner.Destination, outer.Name, err)
			}
		}
	}
	return nil
}

// enclosing returns the destination of the last mount that contains a path, or "".
func enclosing(mounts []specs.Mount, path string) string {
	for _, m := range slices.Backward(mounts) {
		if hostpath.Within(m.Destination, path) {
			return m.Destination
		}
	}
	return ""
}

func (s *Store) createMountPoint(outer Mount, inner specs.Mount) error {
	root, err := os.OpenRoot(s.data(outer.Name))
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	name, err := filepath.Rel(root.Name(), outer.HostPath+inner.Destination[len(outer.Destination):])
	if err != nil {
		return err
	}
	if _, err := root.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return nil // the OCI runtime reports other errors
	}
	if source, err := os.Stat(inner.Source); inner.Type != "bind" || err != nil || source.IsDir() {
		return root.MkdirAll(name, 0o755)
	}
	if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if errors.Is(err, fs.ErrExist) { // another container was first
		return nil
	} else if err != nil {
		return err
	}
	return f.Close()
}
