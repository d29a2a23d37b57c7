package volumebackup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

func TestMeasure(t *testing.T) {
	host := t.TempDir()
	c, in := &Call{DataRoot: filepath.Join(host, "root", "skep")}, func(name string) string { return filepath.Join(host, name) }
	for _, dir := range []string{"root/skep", "app/cache", "other"} {
		must(t, os.MkdirAll(in(dir), 0o700))
	}
	must(t, os.WriteFile(in("app/file"), []byte("12345"), 0o600))
	must(t, os.WriteFile(in("app/cache/file"), []byte("12345"), 0o600))
	must(t, os.Symlink(in("other"), in("app/out")))
	must(t, os.Symlink(in("app"), in("admins")))
	must(t, unix.Mkfifo(in("fifo"), 0o600))
	for _, tt := range []struct {
		order *skepv1.PlaceOrder
		want  skepv1.PlaceReport_Omission
		bytes uint64
	}{
		{order: &skepv1.PlaceOrder{Name: in("app"), Nested: []string{in("app/cache")}}, bytes: 5},
		{order: &skepv1.PlaceOrder{Name: in("admins"), Limited: true}, bytes: 10},
		{order: &skepv1.PlaceOrder{Name: in("app/file"), Within: in("app")}, bytes: 5},
		{order: &skepv1.PlaceOrder{Name: in("app/out"), Within: in("app")}, want: skepv1.PlaceReport_LINK},
		{order: &skepv1.PlaceOrder{Name: in("gone")}, want: skepv1.PlaceReport_MISSING},
		{order: &skepv1.PlaceOrder{Name: in("fifo")}, want: skepv1.PlaceReport_NO_DATA},
		{order: &skepv1.PlaceOrder{Name: in("root")}, want: skepv1.PlaceReport_NO_DATA},
	} {
		reports, err := c.Measure(t.Context(), &skepv1.BackupOrder{Places: []*skepv1.PlaceOrder{tt.order}})
		if must(t, err); reports[0].GetOmission() != tt.want || reports[0].GetBytes() != tt.bytes {
			t.Errorf("got %v, want %s with %d bytes", reports[0], tt.want, tt.bytes)
		}
	}
}

func TestDirectoryWithAnotherFileSystem(t *testing.T) {
	slow.Skip(t)
	c, _ := newCall(t, 1)
	dir := t.TempDir()
	disk := filepath.Join(dir, "disk")
	must(t, os.Mkdir(disk, 0o700))
	must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, ""))
	t.Cleanup(func() { must(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	for _, file := range []string{"kept", "disk/omitted"} {
		must(t, os.WriteFile(filepath.Join(dir, file), nil, 0o600))
	}
	order := &skepv1.BackupOrder{
		Volumes: []*skepv1.TransferredVolume{{Name: "data"}}, Places: []*skepv1.PlaceOrder{{Name: dir, Written: true}},
		Labels: map[string]string{volumespec.BackupLabel: "@daily"}, Swarm: "own",
	}
	reply, err := c.Backup(t.Context(), order, nil)
	must(t, err)
	restored, err := c.Unpack(t.Context(), reply.GetBackups()[0].GetSnapshot(), 0)
	must(t, err)
	for file, want := range map[string]bool{"kept": true, "disk/omitted": false} {
		if _, err := os.Stat(filepath.Join(restored, backups.EntryOf(dir), "_data", file)); (err == nil) != want {
			t.Errorf("%s: %v", file, err)
		}
	}
	if got := reply.GetPlaces()[0].GetMounts(); !slices.Equal(got, []string{disk}) {
		t.Errorf("the report names the file systems %q", got)
	}
	must(t, c.Close())
	if _, err := os.Stat(filepath.Join(dir, "kept")); err != nil {
		t.Errorf("the cleanup has reached the directory: %v", err)
	}
}

// TestDirectoryWithManyFiles: the image of a short pause consists of mounts, without which its files are empty.
func TestDirectoryWithManyFiles(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c, e := newCall(t, manyFiles)
	dir := filepath.Join(t.TempDir(), "uploads")
	must(t, os.Rename(filepath.Join(e.dir, "data", "_data"), dir))
	write := func(name, text string) { must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)) }
	write("old", "kept")
	time.Sleep(treecopy.SettleTime)
	e.dirs, e.before, e.after = []string{dir}, func(int) { write("new", "before") }, func(int) { write("new", "after") }
	reply, err := c.Backup(t.Context(), &skepv1.BackupOrder{
		Places: []*skepv1.PlaceOrder{{Name: dir, Written: true}}, Labels: map[string]string{volumespec.BackupLabel: "@daily"}, Swarm: "own",
	}, nil)
	must(t, err)
	for name, want := range map[string]string{"old": "kept", "new": "before", "photos/0/0/0": ""} {
		var got strings.Builder
		err := c.repo.Dump(t.Context(), reply.GetBackups()[0].GetSnapshot(), "/"+backups.EntryOf(dir)+"/_data/"+name, &got)
		if err != nil || got.String() != want {
			t.Errorf("%s has %q, want %q: %v", name, &got, want, err)
		}
	}
}

func TestMissingDirectoryHasShrunk(t *testing.T) {
	slow.Skip(t)
	c, _ := newCall(t, 1)
	dir := filepath.Join(t.TempDir(), "uploads")
	must(t, os.Mkdir(dir, 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "photo"), make([]byte, 2_000_000), 0o600))
	for _, want := range []string{"", "less than a tenth"} {
		reply, err := c.Backup(t.Context(), &skepv1.BackupOrder{
			Volumes: []*skepv1.TransferredVolume{{Name: "data"}}, Places: []*skepv1.PlaceOrder{{Name: dir}},
			Labels: map[string]string{volumespec.BackupLabel: "@daily"}, Swarm: "own",
		}, nil)
		must(t, err)
		if got := reply.GetWarning(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("the warning is %q, want %q", got, want)
		}
		must(t, os.RemoveAll(dir))
	}
}
