package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/identifiers"
	"github.com/containerd/containerd/v2/pkg/namespaces"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
)

// relocate returns the mounts of a stored record with their paths in the present data root.
func (e *Engine) relocate(mounts []volumes.Mount) []volumes.Mount {
	const layers = "/containerd/root/io.containerd.snapshotter.v1."
	return e.volumes.Relocate(mounts, func(path string) string {
		if _, rest, ok := strings.Cut(path, layers); ok && e.own != nil {
			return filepath.Join(e.cfg.Root, layers+rest)
		}
		return path
	})
}

// sharedNamespace returns the namespace in a containerd that is not Skep's own. The configured one is derived from the
// data root's path, so the first one is stored and outlasts a move.
func sharedNamespace(ctx context.Context, cfg Config) (string, error) {
	file := filepath.Join(cfg.Root, "containerd", "namespace")
	stored, err := os.ReadFile(file)
	if name, whole := strings.CutSuffix(string(stored), "\n"); whole && identifiers.Validate(name) == nil {
		return name, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read containerd namespace: %w", err)
	}
	name, err := namespaceInUse(ctx, cfg)
	if err != nil {
		return "", fmt.Errorf("connect to containerd at %s: %w", cfg.Address, err)
	}
	err = os.MkdirAll(filepath.Dir(file), 0o711)
	if err == nil {
		err = atomicfile.Write(file, []byte(name+"\n"), 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("store containerd namespace: %w", err)
	}
	return name, nil
}

// namespaceInUse returns the namespace that has the file systems of the data root's containers, or else the configured
// one. Versions before 0.7.0 did not store it.
func namespaceInUse(ctx context.Context, cfg Config) (string, error) {
	client, err := ctd.New(cfg.Address, ctd.WithTimeout(20*time.Second))
	if err != nil {
		return "", err
	}
	defer func() { _ = client.Close() }() // only read from
	all, err := client.NamespaceService().List(ctx)
	if err != nil || slices.Contains(all, cfg.Namespace) {
		return cfg.Namespace, err
	}
	containers, _ := os.ReadDir(filepath.Join(cfg.Root, "containers")) // a new data root has none
	for _, name := range all {
		for _, c := range containers {
			if _, err := client.SnapshotService(snapshotter).Stat(namespaces.WithNamespace(ctx, name), c.Name()); err == nil &&
				strings.HasPrefix(name, "skep") {
				return name, nil
			}
		}
	}
	return cfg.Namespace, nil
}
