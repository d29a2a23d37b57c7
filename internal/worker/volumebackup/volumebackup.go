// Package volumebackup makes, lists, tests and restores the backups of this node's volumes with restic, as the leader
// orders. It keeps no state between calls.
//
// A snapshot has the tag skep-incomplete until it is known to be consistent, and only then the tag skep. So a crash never
// leaves something that looks like a backup.
package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	units "github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// checkpointTag has the time at which the file systems were written to disk before the first pass of a backup.
const checkpointTag = "checkpoint"

// dumpFile is the name of the only file in a dump's snapshot.
const dumpFile = "dump"

// Engine is the part of a container runtime that backups need.
type Engine interface {
	runtime.Inspector
	runtime.VolumeFiles
	runtime.Freezer
}

// Call is one order of the leader for one repository.
type Call struct {
	Engine Engine
	// Pauses are the locks of package quiesce.
	Pauses *keyed.Locks
	// Exec runs a command in a container, and returns an error unless it exits with 0. stdout may be nil.
	Exec func(ctx context.Context, what, containerID string, command containeropt.Hook, stdout io.Writer) error
	// DataRoot is Skep's, which no directory of a backup may overlap.
	DataRoot string

	repo           *restic.Repository
	work, location string
}

// Open prepares a call. Close ends it.
func (c *Call) Open(ctx context.Context, spec *skepv1.BackupRepository) (err error) {
	c.location = spec.GetLocation()
	c.work, err = c.Engine.Scratch()
	if err == nil {
		c.repo, err = restic.Open(ctx, spec, c.work)
	}
	return err
}

// Close removes the temporary files, also after Open has failed.
func (c *Call) Close() error { return os.RemoveAll(c.work) }

// Check opens the repository. If create is set, it creates a missing one, and proves that the target stores and deletes.
func (c *Call) Check(ctx context.Context, create bool) error {
	if create {
		return c.repo.Probe(ctx)
	}
	_, err := c.repo.Snapshots(ctx)
	return err
}

// List returns the backups in the order in which they were made.
func (c *Call) List(ctx context.Context) ([]*skepv1.VolumeBackup, error) {
	all, err := c.repo.Snapshots(ctx)
	if model.KindOf(err) == model.NotFound {
		return nil, nil
	}
	return backups.In(all), err
}

// ErrNoRoom is wrapped by the error of Unpack for a backup that is too large.
var ErrNoRoom = errors.New("does not fit")

// Unpack restores a backup into a directory that Close removes, and returns that. It holds the file dump, or NAME/_data
// for each volume. size is that of the backup.
func (c *Call) Unpack(ctx context.Context, snapshot string, size uint64) (string, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(c.work, &fs); err != nil {
		return "", fmt.Errorf("measure the free space: %w", err)
	}
	if free := fs.Bavail * uint64(fs.Bsize); size > free/10*9 { // the volumes that are in use must not run out of space
		return "", model.Errorf(model.Exhausted, "the backup of %s %w into the %s that are free beside the volumes",
			units.HumanSize(float64(size)), ErrNoRoom, units.HumanSize(float64(free)))
	}
	dir := filepath.Join(c.work, "backup")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	return dir, c.repo.Restore(ctx, snapshot, dir)
}

// Dump writes the dump that a backup holds, however long its reader takes.
func (c *Call) Dump(ctx context.Context, snapshot string, to io.Writer) error {
	c.repo.StallTimeout = 0
	return c.repo.Dump(ctx, snapshot, "/"+dumpFile, to)
}
