package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"

	"github.com/skep-dev/skep/worker/runtime/containerd/archive"
)

// locks has one lock per volume name. The zero value is ready for use.
type locks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // closed on unlock
}

// lock waits for a volume's lock until ctx ends.
func (l *locks) lock(ctx context.Context, name string) (unlock func(), err error) {
	for {
		l.mu.Lock()
		released, taken := l.held[name]
		if !taken {
			if l.held == nil {
				l.held = map[string]chan struct{}{}
			}
			released = make(chan struct{})
			l.held[name] = released
			l.mu.Unlock()
			return func() {
				l.mu.Lock()
				defer l.mu.Unlock()
				delete(l.held, name)
				close(released)
			}, nil
		}
		l.mu.Unlock()
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// fill prepares a volume for a new container. It waits for a fill in progress and settles an interrupted one. Then, if
// the volume is empty and seed is set, it copies what the image has at path into it.
func (s *Store) fill(ctx context.Context, v *record, rootfs []ctdmount.Mount, path string, seed bool) error {
	unlock, err := s.filling.lock(ctx, v.Name)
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
