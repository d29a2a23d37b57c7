package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// This file reads the backup of a transfer, and restores its volumes.

// measureTimeout bounds the time for which a user waits for the sizes of a restore.
const measureTimeout = 30 * time.Second

// dataOf returns the path of a volume or a directory in a snapshot.
func dataOf(place string) string { return "/" + backups.EntryOf(place) + "/_data" }

// sources returns the path in the snapshot of each place that a transfer reads, by its name there.
func sources(t *skepv1.VolumeTransfer) map[string]string {
	paths := map[string]string{}
	for _, v := range t.GetVolumes() {
		if !v.GetEmpty() {
			paths[v.GetBackupName()] = path.Join(dataOf(v.GetBackupName()), path.Clean("/"+t.GetPath()))
		}
	}
	for _, dir := range transfers.Paths(t) {
		paths[dir] = dataOf(dir)
	}
	return paths
}

func notInBackup(t *skepv1.VolumeTransfer, place string) error {
	if t.GetPath() != "" {
		return model.Errorf(model.NotFound, "backup %.8s has no %q in %s: write the path from the root of that, not as in the container",
			t.GetBackup().GetSnapshot(), t.GetPath(), place)
	}
	return model.Errorf(model.NotFound, "backup %.8s does not contain %s", t.GetBackup().GetSnapshot(), place)
}

// MeasureBackup returns the sizes of what a transfer restores. If that takes too long, they are lower bounds, and the
// reply has a warning.
func (c *Call) MeasureBackup(ctx context.Context, t *skepv1.VolumeTransfer) (*skepv1.VolumeReply, error) {
	reply, paths := &skepv1.VolumeReply{Sizes: map[string]uint64{}}, sources(t)
	var roots []string
	for _, root := range paths {
		roots = append(roots, root)
	}
	limited, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	err := c.repo.Files(limited, t.GetBackup().GetSnapshot(), true, roots, func(f restic.File) {
		for place, root := range paths {
			if hostpath.Within(root, f.Path) {
				reply.Sizes[place] += f.Size
			}
		}
	})
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		reply.Warning = "the backup has not been measured in time"
		return reply, nil
	}
	for place := range paths {
		if _, found := reply.GetSizes()[place]; !found && err == nil {
			err = notInBackup(t, place)
		}
	}
	return reply, err
}

// VerifyBackup reads all that a transfer restores.
func (c *Call) VerifyBackup(ctx context.Context, t *skepv1.VolumeTransfer) error {
	for place := range sources(t) {
		if err := c.repo.Read(ctx, t.GetBackup().GetSnapshot(), "/"+backups.EntryOf(place)); err != nil {
			return fmt.Errorf("read the backup of %s: %w", place, err)
		}
	}
	return nil
}

// Verify reads a whole backup.
func (c *Call) Verify(ctx context.Context, snapshot string) error {
	return c.repo.Read(ctx, snapshot, "/")
}

// Restore makes the new copies of a transfer's volumes from its backup.
func (c *Call) Restore(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return c.Engine.FillVolumes(ctx, t, func(t *skepv1.VolumeTransfer, dir string) error {
		var only []string
		for _, v := range t.GetVolumes() {
			switch {
			case v.GetEmpty():
			case t.GetPath() != "":
				only = append(only, restic.Literal(sources(t)[v.GetBackupName()]))
			default:
				only = append(only, "/"+backups.EntryOf(v.GetBackupName()))
			}
		}
		restored := filepath.Join(dir, ".restored") // no volume has such a name
		if len(only) > 0 {
			if err := c.repo.Restore(ctx, t.GetBackup().GetSnapshot(), restored, only...); err != nil {
				return err
			}
		}
		root, err := os.OpenRoot(dir)
		if err != nil {
			return err
		}
		defer func() { _ = root.Close() }() // a directory
		for _, v := range t.GetVolumes() {
			if err := takeVolume(root, v); errors.Is(err, fs.ErrNotExist) {
				return notInBackup(t, v.GetBackupName())
			} else if err != nil {
				return err
			}
		}
		return nil
	})
}

// takeVolume makes NAME/_data of what restic has restored. A mounted file becomes the only entry of its volume.
func takeVolume(root *os.Root, v *skepv1.TransferredVolume) error {
	data := filepath.Join(v.GetName(), "_data")
	if v.GetEmpty() {
		return root.MkdirAll(data, 0o755)
	}
	from := filepath.Join(".restored", backups.EntryOf(v.GetBackupName()))
	if info, err := root.Lstat(filepath.Join(from, "_data")); err != nil || !info.Mode().IsRegular() {
		return root.Rename(from, v.GetName())
	}
	if err := root.MkdirAll(data, 0o755); err != nil {
		return err
	}
	return root.Rename(filepath.Join(from, "_data"), filepath.Join(data, path.Base(v.GetBackupName())))
}
