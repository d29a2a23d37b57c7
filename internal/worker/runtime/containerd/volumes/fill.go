package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// fill prepares a volume for a new container. It waits for a fill in progress and settles an interrupted one. Then, if
// the volume is empty and seed is set, it copies what the image has at path into it.
func (s *Store) fill(ctx context.Context, v *record, rootfs []ctdmount.Mount, path string, seed bool) error {
	unlock, err := s.filling.Lock(ctx, v.Name)
	if err != nil {
		return fmt.Errorf("wait until volume %s is filled: %w", v.Name, err)
	}
	defer unlock()
	g := s.stagingOf(v)
	err = g.settle()
	if err == nil && seed {
		err = copyImage(ctx, g, rootfs, path)
	}
	if err != nil {
		return fmt.Errorf("fill volume %s from %s of the image: %w", v.Name, path, err)
	}
	return nil
}

// copyImage copies what the image has at path into an empty volume, with the owner and mode of the directory itself.
func copyImage(ctx context.Context, g staging, rootfs []ctdmount.Mount, path string) error {
	if empty, err := isEmpty(g.data); err != nil || !empty || !inLayers(rootfs, path) {
		return err
	}
	return ctdmount.WithTempMount(ctx, rootfs, func(root string) error {
		src, err := continuity.RootPath(root, path)
		if err != nil {
			return err
		}
		info, err := os.Stat(src)
		if errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
			return nil
		}
		if err != nil {
			return err
		}
		return g.fill(func(dir string) error { return continuity.CopyDir(dir, src) })
	})
}

// inLayers reports whether any layer has something at path, also if a layer above it hides that. It saves
// mounting most root file systems.
func inLayers(mounts []ctdmount.Mount, path string) bool {
	for _, dir := range archive.Layers(mounts) {
		if _, err := os.Lstat(filepath.Join(dir, path)); err == nil {
			return true
		}
		// A symbolic link on the way may lead anywhere.
		for p := filepath.Dir(path); p != "/"; p = filepath.Dir(p) {
			if info, err := os.Lstat(filepath.Join(dir, p)); err == nil && info.Mode()&fs.ModeSymlink != 0 {
				return true
			}
		}
	}
	return false
}
