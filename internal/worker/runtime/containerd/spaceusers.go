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

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/dataroot"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
)

// namedUsers is the number of users that SpaceUsers names at most. It omits those below one part in smallUser.
const namedUsers, smallUser = 4, 100

var _ checks.SpaceUsage = (*Engine)(nil)

// spaceUsage is one measurement of the data root's file system.
type spaceUsage struct {
	users, remedy string
	used          int64
	// removable is what the commands in remedy would free, if that is known.
	removable int64
	measured  time.Time
	took      time.Duration
	// first is set for a measurement that is repeated, because a starting daemon replaces large files of the raft log.
	first bool
}

// spaceUser is one kind of data.
type spaceUser struct {
	name   string
	bytes  int64
	remedy string
}

// The remedies that are advised only if they would free a user's bytes.
const (
	pruneRemedy  = "run `skep disk prune`"
	taggedRemedy = "run `docker image prune --all` on the node, which also removes tagged images that no service needs, or enlarge the disk"
)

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
		volumes += n
		if n > largestSize {
			largest, largestSize = entry.Name(), n
		}
	}
	hostname, _ := os.Hostname() // it is the name of the node
	users := append(e.snapshotUsers(ctx, size),
		spaceUser{"volumes", volumes, "enlarge the disk, or delete files of volumes on the node, below " +
			filepath.Join(e.cfg.Root, "volumes") + ": `skep volume ls` shows their sizes"},
		spaceUser{"logs", size("containers") + size("swarm/worker/logs"), "lower the log option max-size of the services that log most"},
		spaceUser{"the swarm's state and its backups", size("swarm/raft") + size("backups"), "enlarge the disk"},
		spaceUser{"damaged files", dataroot.DamagedSize(ctx, e.cfg.Root), "run `skep disk prune --damaged " + hostname + "`"},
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
	if e.own == nil { // its data is elsewhere
		return nil
	}
	const unknown = "enlarge the disk, or see in `skep disk` whether anything is reclaimable"
	whole := func() []spaceUser { return []spaceUser{{"images and containers", size("containerd/root"), unknown}} }
	if e.boot.cause() != nil {
		return whole()
	}
	ctx, cancel := context.WithTimeout(e.ns(ctx), time.Minute)
	defer cancel()
	var containers int64
	sn := e.client.SnapshotService(snapshotter)
	err := sn.Walk(ctx, func(ctx context.Context, info snapshots.Info) error {
		if _, ofContainer := info.Labels[gcRoot]; ofContainer {
			u, _ := sn.Usage(ctx, info.Name) // zero if it was removed meanwhile
			containers += u.Size
		}
		return nil
	})
	if err != nil {
		return whole()
	}
	layers, err := e.LayerUsage(ctx)
	if err != nil {
		return whole()
	}
	users := []spaceUser{
		{"the build cache", layers.BuildCache, pruneRemedy},
		{"files written in containers", containers, "replace or remove the containers that `docker ps --all --size` shows as large"},
	}
	idle, err := e.images.Idle(ctx)
	if err != nil { // no manager has responded, so a prune would remove no image
		return append(users, spaceUser{"images", layers.Images, unknown})
	}
	return append(users, imageUsers(layers.Images, idle)...)
}

// imageUsers divides the bytes of all images by what keeps them.
func imageUsers(bytes int64, idle images.Idle) []spaceUser {
	const needed = "enlarge the disk, or remove the services that you no longer need: `skep ls` lists them"
	return []spaceUser{
		{imagecopies.UnusedPulled, idle.Pulled, pruneRemedy},
		{"unused local images", idle.Local, pruneRemedy},
		{"unused images that were loaded, built or tagged", idle.Kept, taggedRemedy},
		{"images of revisions and idle services", idle.Referenced, needed + ", and each keeps the images of ten revisions"},
		{"images in use", bytes - idle.Pulled - idle.Local - idle.Kept - idle.Referenced, needed},
	}
}

// describeUsers names the largest of some users, and of the rest of the used bytes. The remedy is that of the largest,
// and a prune if that would free enough to be named.
func describeUsers(users []spaceUser, used int64) *spaceUsage {
	other := spaceUser{"other files on the file system", used, "delete files outside the data root, or enlarge the disk"}
	var prunable int64
	for _, u := range users {
		other.bytes -= u.bytes
		if u.remedy == pruneRemedy {
			prunable += u.bytes
		}
	}
	users = append(users, other)
	slices.SortStableFunc(users, func(a, b spaceUser) int { return cmp.Compare(b.bytes, a.bytes) })
	var texts []string
	for _, u := range users[:min(len(users), namedUsers)] {
		if u.bytes > used/smallUser {
			texts = append(texts, u.name+" "+roundSize(u.bytes))
		}
	}
	usage := &spaceUsage{users: strings.Join(texts, ", "), remedy: users[0].remedy, used: used}
	switch prune := pruneRemedy + ", which frees about " + roundSize(prunable); {
	case usage.remedy == pruneRemedy:
		usage.remedy, usage.removable = prune, prunable
	case prunable > used/smallUser:
		usage.remedy, usage.removable = prune+"; for more, "+usage.remedy, prunable
	case usage.remedy == taggedRemedy:
		usage.removable = users[0].bytes
	}
	return usage
}

func roundSize(bytes int64) string { return units.HumanSizeWithPrecision(float64(bytes), 3) }
