package recovery

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/imagebackup"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// Plan finds the backups of all that a state needs. It makes the state use this target, and completes its writes. The
// state must have its volume records, and still its nodes.
func (t *Target) Plan(
	ctx context.Context, saved *Saved, list volumebackups.Lister, random io.Reader, now time.Time,
) (*skepv1.RecoveryPlan, error) {
	name, changes, err := statebackup.UseTarget(saved.State, saved.Info.Index, t.req, random, now)
	if err != nil {
		return nil, err
	}
	s := store.Decode(saved.State.GetStore(), saved.Info.Index)
	places, others := recoveryplan.Places(s)
	r := &skepv1.Recovery{Target: name, SavedAt: timestamppb.New(saved.Info.CreatedAt), Places: places}
	writes, err := volumebackups.FindBackups(ctx, s, r, places, list, now)
	if err != nil {
		return nil, err
	}
	saved.Writes = append(saved.Writes, writes...)
	if err := t.checkOneWriter(backups.OwnerOf(s), saved.Writes); err != nil {
		return nil, err
	}
	last := slices.MaxFunc(saved.Writes, func(a, b *skepv1.BackupWriter) int { return a.GetTime().AsTime().Compare(b.GetTime().AsTime()) })
	r.Images, err = t.images(ctx, s, saved)
	if err != nil {
		return nil, err
	}
	r.Steps = recoveryplan.Steps(s, r)
	plan := &skepv1.RecoveryPlan{
		SwarmId: saved.Info.ClusterID, Snapshot: saved.Snapshot.ID, Version: saved.Info.Version, Recovery: r,
		WrittenAt: last.GetTime(), Warnings: slices.Concat(saved.Warnings, changes),
	}
	for service := range s.Services() {
		plan.Services = append(plan.Services, model.NameOf(service))
	}
	slices.Sort(plan.GetServices())
	for _, p := range others {
		plan.Warnings = append(plan.Warnings,
			fmt.Sprintf("%s of service %s has no backup, because %s", backups.Title(p), p.GetService(), p.GetReason()))
	}
	return plan, nil
}

// images returns the images of a state that no registry has, with their snapshots.
func (t *Target) images(ctx context.Context, s *store.Snapshot, saved *Saved) (list []*skepv1.RecoveryImage, _ error) {
	for _, ref := range saved.Snapshot.Values(imagebackup.ImageTag) {
		if name, digest, _ := strings.Cut(ref, "@"); name != "" { // those of earlier releases follow when the services run
			list = append(list, &skepv1.RecoveryImage{Name: name, Digest: digest})
		}
	}
	for _, image := range backups.Images(s) {
		isListed := slices.ContainsFunc(list, func(i *skepv1.RecoveryImage) bool {
			return i.GetName() == image.Name && i.GetDigest() == image.Digest
		})
		if image.Digest != "" && !isListed {
			list = append(list, &skepv1.RecoveryImage{Name: image.Name, Digest: image.Digest})
		}
	}
	if len(list) == 0 {
		return nil, nil
	}
	return list, t.with(ctx, backups.ImagesPath, func(repo *restic.Repository) error {
		all, err := repo.Snapshots(ctx)
		if err != nil && model.KindOf(err) != model.NotFound {
			return model.Errorf(model.Precondition, "read the images on the target: %v", err)
		}
		for _, i := range list {
			found, size := imagebackup.Find(all, saved.Info.ClusterID, i.GetDigest())
			i.Snapshot, i.Bytes = found.ID, size
		}
		return nil
	})
}

// MeasureRoom adds the file systems of this machine to the places of a plan, and warns if they are too small.
func MeasureRoom(plan *skepv1.RecoveryPlan, dataRoot string) {
	free := map[string]uint64{}
	for _, p := range plan.GetRecovery().GetPlaces() {
		path := filepath.Join(dataRoot, "volumes")
		if recoveries.IsDirectory(p) {
			path = p.GetName()
		}
		if recoveryplan.HasFiles(p) {
			p.FileSystem, p.FreeBytes = fileSystemOf(path)
			free[p.GetFileSystem()] = p.GetFreeBytes()
		}
	}
	point, bytes := fileSystemOf(dataRoot)
	free[point], bytes = bytes, 0
	for _, n := range free {
		bytes += n
	}
	if need := recoveryplan.Bytes(plan.GetRecovery()); need > bytes {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the backups have %s, and this node has %s free for them: what does not fit waits "+
			"for more space, or for another node", units.HumanSize(float64(need)), units.HumanSize(float64(bytes))))
	}
}

// fileSystemOf returns the mount point and the free space of the file system on which a path is, or would be created.
func fileSystemOf(path string) (point string, free uint64) {
	var at, above unix.Stat_t
	for path != "/" && unix.Stat(path, &at) != nil {
		path = filepath.Dir(path)
	}
	var fs unix.Statfs_t
	if unix.Statfs(path, &fs) == nil {
		free = fs.Bavail * uint64(fs.Bsize)
	}
	for path != "/" && unix.Stat(filepath.Dir(path), &above) == nil && above.Dev == at.Dev {
		path = filepath.Dir(path)
	}
	return path, free
}
