// Package volumebackup makes, lists, tests and restores the backups of this node's volumes with restic, as the leader
// orders. It keeps no state between calls.
//
// Every snapshot is stored with the tag skep-incomplete, and gets the tag skep only once it is known to be consistent. So
// a crash never leaves something that looks like a backup.
package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	units "github.com/docker/go-units"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The tags of snapshots. Those in the second group have values.
const (
	completeTag   = "skep"
	incompleteTag = "skep-incomplete"
	acceptedTag   = "size-accepted"
	// heirTag says that the swarm of this backup has also made those without swarmTag.
	heirTag = "owns-untagged"

	modeTag       = "mode"
	bytesTag      = "bytes"
	volumeTag     = "volume"
	directoryTag  = "directory"
	checkpointTag = "checkpoint"
	swarmTag      = backups.SwarmTag
	primaryTag    = "primary-slot"
	// afterTag is the highest rank among the backups that were made earlier.
	afterTag = "after"
)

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
	if c.work, err = c.Engine.Scratch(); err == nil {
		c.repo, err = restic.Open(ctx, spec, c.work)
	}
	return err
}

// Close removes the temporary files, also after Open has failed.
func (c *Call) Close() error { return os.RemoveAll(c.work) }

// Check opens the repository. If create is set, it creates a missing one.
func (c *Call) Check(ctx context.Context, create bool) error {
	if create {
		if err := c.repo.Create(ctx); err != nil {
			return err
		}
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
	return backupsOf(all), err
}

// value returns the value of a tag, or "".
func value(s restic.Snapshot, tag string) string { return strings.Join(s.Values(tag), "") }

// rank orders snapshots as they were made, even if a clock was wrong.
func rank(s restic.Snapshot) int64 {
	after, _ := strconv.ParseInt(value(s, afterTag), 10, 64) // most have none
	return max(s.Time.UnixNano(), after+1)
}

func backupsOf(snapshots []restic.Snapshot) []*skepv1.VolumeBackup {
	var list []*skepv1.VolumeBackup
	byRank := func(a, b restic.Snapshot) int { return cmp.Compare(rank(a), rank(b)) }
	for _, s := range slices.SortedStableFunc(slices.Values(snapshots), byRank) {
		if slices.Contains(s.Tags, completeTag) {
			size, _ := strconv.ParseUint(value(s, bytesTag), 10, 64)      // zero if a user has removed the tag
			primary, _ := strconv.ParseUint(value(s, primaryTag), 10, 64) // zero without the tag
			list = append(list, &skepv1.VolumeBackup{
				Snapshot: s.ID, Time: timestamppb.New(s.Time), Mode: value(s, modeTag), Volumes: s.Values(volumeTag),
				Bytes: size, SizeAccepted: slices.Contains(s.Tags, acceptedTag), Swarm: value(s, swarmTag), PrimarySlot: primary,
				Directories: directoriesOf(s),
			})
		}
	}
	for _, s := range snapshots {
		markSuperseded(list, value(s, backups.SupersedesTag), value(s, backups.SuccessorTag))
	}
	return list
}

func directoriesOf(s restic.Snapshot) (paths []string) {
	for _, value := range s.Values(directoryTag) {
		if path, err := url.PathUnescape(value); err == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// markSuperseded names the successor in the backup with an ID, if the list has it, and in the earlier ones of its swarm.
func markSuperseded(list []*skepv1.VolumeBackup, id, successor string) {
	if id == "" {
		return
	}
	last := slices.IndexFunc(list, func(b *skepv1.VolumeBackup) bool { return b.GetSnapshot() == id })
	for _, b := range list[:last+1] {
		if b.GetSwarm() == list[last].GetSwarm() {
			b.Superseded, b.Successor = true, successor
		}
	}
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

// Dump writes the dump that a backup holds.
func (c *Call) Dump(ctx context.Context, snapshot string, to io.Writer) error {
	return c.repo.Dump(ctx, snapshot, "/"+dumpFile, to)
}
