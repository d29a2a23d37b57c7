package volumebackup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// manyFiles is more than an image can have in one directory.
const manyFiles = 10_001

// engine has the volume data, and one container that writes to it just before and after each pause.
type engine struct {
	Engine

	dir string
	// dirs are its bind mounts.
	dirs          []string
	before, after func(pause int)
	pauses        int
	paused        bool
	// frozenPasses counts the pauses during which a snapshot was stored.
	frozenPasses int
}

func (e *engine) Scratch() (string, error) { return os.MkdirTemp(e.dir, ".scratch") }

func (e *engine) VolumeDir(context.Context, string, string) (string, error) { return e.dir, nil }

func (e *engine) List(context.Context) ([]*container.InspectResponse, error) {
	mounts := []container.MountPoint{{Name: "data", RW: true}}
	for _, dir := range e.dirs {
		mounts = append(mounts, container.MountPoint{Type: "bind", Source: dir, RW: true})
	}
	return []*container.InspectResponse{{ID: "c", State: &container.State{Running: true, Paused: e.paused}, Mounts: mounts}}, nil
}

func (e *engine) Freeze(context.Context, []string, time.Duration) (time.Time, func() error, error) {
	snapshots := func() int {
		list, _ := os.ReadDir(filepath.Join(e.dir, backups.MarkerPath, "snapshots"))
		return len(list)
	}
	had := snapshots()
	e.pauses, e.paused = e.pauses+1, true
	e.before(e.pauses)
	return time.Now(), func() error {
		e.paused, e.frozenPasses = false, e.frozenPasses+snapshots()-had
		e.after(e.pauses)
		return nil
	}, nil
}

func (e *engine) write(tb testing.TB, name string, value int) {
	tb.Helper()
	must(tb, os.WriteFile(filepath.Join(e.dir, "data", "_data", name), []byte(strconv.Itoa(value)), 0o600))
}

// newCall returns a call for a new repository, and a volume with files that have not changed recently.
func newCall(tb testing.TB, files int) (*Call, *engine) {
	tb.Helper()
	if _, err := restic.Version(tb.Context()); err != nil || os.Geteuid() != 0 {
		tb.Skip("needs restic and root")
	}
	e := &engine{dir: tb.TempDir(), before: func(int) {}, after: func(int) {}}
	for i := range files {
		dir := fmt.Sprintf("photos/%d/%d", i/2000, i/20)
		if i%20 == 0 {
			must(tb, os.MkdirAll(filepath.Join(e.dir, "data", "_data", dir), 0o700))
		}
		must(tb, os.WriteFile(filepath.Join(e.dir, "data", "_data", dir, strconv.Itoa(i)), nil, 0o600))
	}
	time.Sleep(treecopy.SettleTime)
	c := &Call{Engine: e, Pauses: new(keyed.Locks)}
	must(tb, c.Open(tb.Context(), &skepv1.BackupRepository{Location: e.dir, Path: backups.MarkerPath, Password: "hidden"}))
	return c, e
}

// needImages skips a test on a file system whose change times prove nothing.
func needImages(t *testing.T, e *engine) {
	t.Helper()
	checkpoint, err := treecopy.NewCheckpoint(e.dir)
	must(t, err)
	if _, err := checkpoint.NewImage(t.TempDir(), treecopy.Size{}, nil); err != nil {
		t.Skip(err)
	}
}

func backUp(tb testing.TB, c *Call) *skepv1.VolumeReply {
	tb.Helper()
	reply, err := c.Backup(tb.Context(), &skepv1.BackupOrder{
		Volumes: []*skepv1.TransferredVolume{{Name: "data"}}, Labels: map[string]string{volumespec.BackupLabel: "@daily"}, Swarm: "own",
	}, nil)
	must(tb, err)
	return reply
}

// TestManyFiles has a container write all the time. In its first pause, it then changes a file that the image shares.
func TestManyFiles(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c, e := newCall(t, manyFiles)
	needImages(t, e)
	e.before = func(pause int) { e.write(t, "log", pause) }
	e.after = func(pause int) {
		e.write(t, "log", -pause)
		e.write(t, "photos/0/0/0", 10+pause)
	}
	reply := backUp(t, c)
	if e.pauses != 2 || e.frozenPasses != 0 || reply.GetWarning() != "" {
		t.Errorf("%d pauses, of which %d lasted for a pass: %v", e.pauses, e.frozenPasses, reply)
	}
	dir, err := c.Unpack(t.Context(), reply.GetBackups()[0].GetSnapshot(), 0)
	must(t, err)
	for name, want := range map[string]string{"log": "2", "photos/0/0/0": "11", "photos/4/499/9999": ""} {
		if got, err := os.ReadFile(filepath.Join(dir, "data", "_data", name)); err != nil || string(got) != want {
			t.Errorf("%s has %q, want %q: %v", name, got, want, err)
		}
	}
}

func TestOwnership(t *testing.T) {
	untagged := backups.Snapshot{ID: "old", Tags: []string{backups.CompleteTag}}
	foreign := backups.Snapshot{ID: "foreign", Tags: []string{backups.CompleteTag, "swarm=other", backups.HeirTag}}
	claim := func(last string, earlier ...backups.Snapshot) *backup {
		b := &backup{order: &skepv1.BackupOrder{Swarm: "own", Last: last}}
		b.claim(earlier)
		return b
	}
	upgraded := claim("old", untagged, foreign)
	made := backups.Snapshot{ID: "new", Tags: upgraded.tags}
	if next := claim("new", untagged, foreign, made); !upgraded.owns(untagged) || !next.owns(untagged) || !next.owns(made) || next.owns(foreign) {
		t.Errorf("an upgraded swarm must own its untagged backups, and no others: %q", upgraded.tags)
	}
	if claim("", untagged, foreign).owns(untagged) {
		t.Error("a new swarm would delete the untagged backups of another")
	}
}

func TestOrderSurvivesAWrongClock(t *testing.T) {
	var all []backups.Snapshot
	for i, day := range []int{1, 9, 2, 3, 10} {
		b := &backup{order: &skepv1.BackupOrder{Swarm: "own"}}
		b.claim(all)
		all = append(all, backups.Snapshot{ID: strconv.Itoa(i), Time: time.Unix(int64(day)*86400, 0), Tags: append(b.tags, backups.CompleteTag)})
		slices.SortFunc(all, func(a, b backups.Snapshot) int { return a.Time.Compare(b.Time) })
	}
	for i, b := range backups.In(all) {
		if b.GetSnapshot() != strconv.Itoa(i) {
			t.Errorf("backup %s is listed at position %d", b.GetSnapshot(), i)
		}
	}
}

// BenchmarkPause measures the pause of a container that appends to a log beside 500,000 unchanged files.
func BenchmarkPause(b *testing.B) {
	c, e := newCall(b, 500_000)
	e.before = func(pause int) { e.write(b, "log", pause) }
	e.after = e.before
	var longest uint64
	for b.Loop() {
		longest = max(longest, backUp(b, c).GetPausedMillis())
	}
	b.ReportMetric(float64(longest)/1000, "s/pause")
}

// The copies that a restore keeps inside a mounted disk are not the volume's data.
func TestStashIsLeftOut(t *testing.T) {
	c, e := newCall(t, 1)
	must(t, os.Mkdir(filepath.Join(e.dir, "data", "_data", runtime.StashDir), 0o700))
	e.write(t, filepath.Join(runtime.StashDir, "old"), 1234567)
	e.write(t, "new", 123)
	if got := backUp(t, c).GetBackups()[0].GetBytes(); got != 3 {
		t.Errorf("the backup has %d bytes, want 3", got)
	}
}
