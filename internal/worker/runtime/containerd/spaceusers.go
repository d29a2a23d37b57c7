package containerd

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/dataroot"
)

// namedUsers is the number of users that SpaceUsers names at most. It omits those below one part in smallUser.
const namedUsers, smallUser = 4, 100

var _ checks.SpaceUsage = (*Engine)(nil)

// spaceUsage is one measurement of the data root's file system.
type spaceUsage struct {
	users, remedy string
	used          int64
	measured      time.Time
	took          time.Duration
	// first is set for a measurement that is repeated, because a starting daemon replaces large files of the raft log.
	first bool
}

// spaceUser is one kind of data.
type spaceUser struct {
	name   string
	bytes  int64
	remedy string
}

// SpaceUsers describes the largest users of the data root's file system, as in "volumes 5.7GB, images 1.2GB". It does not
// block, and returns "" unless space is low and has been measured. All teams see this text, so it names no volume: the
// daemon's log names the largest.
func (e *Engine) SpaceUsers() string { return cmp.Or(e.space.Load(), new(spaceUsage)).users }

// SpaceRemedy implements checks.SpaceUsage.
func (e *Engine) SpaceRemedy() string { return cmp.Or(e.space.Load(), new(spaceUsage)).remedy }

// measureSpace finds out what takes the used bytes of the data root's file system.
func (e *Engine) measureSpace(ctx context.Context, used int64) *spaceUsage {
	begin, sizer := time.Now(), dataroot.NewSizer(e.cfg.Root)
	size := func(rel string) int64 { return sizer.Size(ctx, rel) }
	var volumes, largestSize int64
	largest := ""
	entries, _ := os.ReadDir(filepath.Join(e.cfg.Root, "volumes")) // without them, they count as other files
	for _, entry := range entries {
		n := size(filepath.Join("volumes", entry.Name()))
		if volumes += n; n > largestSize {
			largest, largestSize = entry.Name(), n
		}
	}
	users := append(e.snapshotUsers(ctx, size),
		spaceUser{"volumes", volumes, "enlarge the disk, or delete files of volumes on the node, below " +
			filepath.Join(e.cfg.Root, "volumes") + ": `skep volume ls` shows their sizes"},
		spaceUser{"logs", size("containers") + size("swarm/worker/logs"), "lower the log option max-size of the services that log most"},
		spaceUser{"the swarm's state and its backups", size("swarm/raft") + size("backups"), "enlarge the disk"},
		spaceUser{"damaged files", dataroot.DamagedSize(ctx, e.cfg.Root), "run `skep disk prune --damaged NODE`"},
	)
	u := describeUsers(users, used)
	u.measured, u.took = time.Now(), time.Since(begin)
	if ctx.Err() == nil && u.users != e.SpaceUsers() {
		e.log.LogAttrs(ctx, slog.LevelInfo, "measured what uses the disk", slog.String("users", u.users),
			slog.String("largest_volume", largest), slog.Int64("largest_volume_bytes", largestSize))
	}
	return u
}

// snapshotUsers measures the data of containerd. size measures a directory of the data root.
func (e *Engine) snapshotUsers(ctx context.Context, size func(rel string) int64) []spaceUser {
	const prune = "run `skep disk prune`, which removes the images that nothing needs"
	if e.own == nil { // its data is elsewhere
		return nil
	}
	whole := func() []spaceUser { return []spaceUser{{"images and containers", size("containerd/root"), prune}} }
	if e.boot.cause() != nil {
		return whole()
	}
	ctx, cancel := context.WithTimeout(e.ns(ctx), time.Minute)
	defer cancel()
	var images, containers int64
	sn := e.client.SnapshotService(snapshotter)
	err := sn.Walk(ctx, func(ctx context.Context, info snapshots.Info) error {
		u, _ := sn.Usage(ctx, info.Name) // zero if it was removed meanwhile; containerd has stored that of a layer
		if _, ofContainer := info.Labels[gcRoot]; ofContainer {
			containers += u.Size
		} else {
			images += u.Size
		}
		return nil
	})
	if err == nil {
		err = e.client.ContentStore().Walk(ctx, func(blob content.Info) error { images += blob.Size; return nil })
	}
	if err != nil {
		return whole()
	}
	return []spaceUser{
		{"images", images + size("buildkit"), prune},
		{"files written in containers", containers, "replace or remove the containers that `docker ps --all --size` shows as large"},
	}
}

// describeUsers names the largest of some users, and of the rest of the used bytes.
func describeUsers(users []spaceUser, used int64) *spaceUsage {
	other := spaceUser{"other files on the file system", used, "delete files outside the data root, or enlarge the disk"}
	for _, u := range users {
		other.bytes -= u.bytes
	}
	users = append(users, other)
	slices.SortStableFunc(users, func(a, b spaceUser) int { return cmp.Compare(b.bytes, a.bytes) })
	var texts []string
	for _, u := range users[:min(len(users), namedUsers)] {
		if u.bytes > used/smallUser {
			texts = append(texts, u.name+" "+units.HumanSizeWithPrecision(float64(u.bytes), 3))
		}
	}
	return &spaceUsage{users: strings.Join(texts, ", "), remedy: users[0].remedy, used: used}
}
