package volumes

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// node has volumes in a directory of its own.
type node struct {
	*Store
	root   string
	db     *records.DB
	users  map[string][]string
	runs   map[string][]string // of them, those that run
	events []string
	rro    error
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{root: t.TempDir(), users: map[string][]string{}, runs: map[string][]string{}}
	n.open(t)
	return n
}

// open opens the store as a starting daemon does.
func (n *node) open(t *testing.T) {
	t.Helper()
	db, err := records.Open(n.root, slog.New(slog.DiscardHandler), Records())
	if err != nil {
		t.Fatal(err)
	}
	n.db = db
	t.Cleanup(func() { _ = db.Close() })
	n.Store, err = Open(Config{
		Dir: filepath.Join(n.root, "volumes"), Records: db.Bucket(Records()), Users: func(name string) []string { return n.users[name] },
		Running: func(name, except string) bool {
			return slices.ContainsFunc(n.runs[name], func(id string) bool { return id != except })
		},
		Publish:           func(m events.Message) { n.events = append(n.events, string(m.Action)+" "+m.Actor.ID) },
		RecursiveReadOnly: func() error { return n.rro }, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A volume exists until it is removed, which fails while it is in use.
func TestLife(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	v, err := n.CreateVolume(ctx, volume.CreateRequest{Name: "data", Labels: map[string]string{"a": "b"}})
	if err != nil {
		t.Fatal(err)
	}
	if again, err := n.CreateVolume(ctx, volume.CreateRequest{Name: "data"}); err != nil || cmp.Diff(v, again) != "" {
		t.Errorf("a volume that exists: %+v, %v", again, err)
	}
	if err := os.WriteFile(filepath.Join(v.Mountpoint, "f"), make([]byte, 1000), 0o600); err != nil {
		t.Fatal(err)
	}
	n.users["data"] = []string{"one"}
	if size, users, err := n.VolumeUsage(ctx, "data"); size != 1000 || users != 1 || err != nil {
		t.Errorf("%d bytes, %d users, %v", size, users, err)
	}
	if err := n.RemoveVolume(ctx, "data", true); model.KindOf(err) != model.Conflict {
		t.Errorf("a volume in use: %v", err)
	}
	delete(n.users, "data")
	if err := n.RemoveVolume(ctx, "data", false); err != nil {
		t.Error(err)
	}
	if _, err := n.InspectVolume(ctx, "data"); model.KindOf(err) != model.NotFound {
		t.Errorf("after its removal: %v", err)
	}
	if err := n.RemoveVolume(ctx, "data", false); model.KindOf(err) != model.NotFound {
		t.Errorf("removed twice: %v", err)
	}
	if _, err := os.Stat(filepath.Dir(v.Mountpoint)); !os.IsNotExist(err) {
		t.Errorf("its files: %v", err)
	}
	if d := cmp.Diff([]string{"create data", "destroy data"}, n.events); d != "" {
		t.Error(d)
	}
	for _, bad := range []struct {
		req  volume.CreateRequest
		kind model.Kind
	}{
		{volume.CreateRequest{Name: "../up"}, model.Invalid},
		{volume.CreateRequest{Driver: "nfs"}, model.NotFound},
		{volume.CreateRequest{DriverOpts: map[string]string{"type": "nfs"}}, model.Invalid},
	} {
		if _, err := n.CreateVolume(ctx, bad.req); model.KindOf(err) != bad.kind {
			t.Errorf("%+v: %v", bad.req, err)
		}
	}
}

// TestPrune removes unused volumes: only anonymous ones, unless all are requested.
func TestPrune(t *testing.T) {
	n := newNode(t)
	for _, name := range []string{"named", "used", ""} {
		if _, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	n.users["used"] = []string{"one"}
	if names, _, err := n.PruneVolumes(t.Context(), runtime.PruneOptions{}); err != nil || len(names) != 1 || !docker.IsContainerID(names[0]) {
		t.Errorf("%v, %v", names, err)
	}
	if names, _, err := n.PruneVolumes(t.Context(), runtime.PruneOptions{All: true}); err != nil || !slices.Equal(names, []string{"named"}) {
		t.Errorf("%v, %v", names, err)
	}
}

// The volumes of a container that is being created cannot be removed.
func TestClaims(t *testing.T) {
	n := newNode(t)
	_, anonymous, err := n.Mounts(t.Context(), Request{
		Container: "new", Journal: filepath.Join(n.root, "journal"), Host: &container.HostConfig{Binds: []string{"data:/data"}},
		Config: &container.Config{Volumes: map[string]struct{}{"/more": {}}},
	})
	if err != nil || len(anonymous) != 1 {
		t.Fatal(anonymous, err)
	}
	if names, _, err := n.PruneVolumes(t.Context(), runtime.PruneOptions{All: true}); err != nil || len(names) > 0 {
		t.Errorf("pruned %v, %v", names, err)
	}
	if err := n.RemoveVolume(t.Context(), "data", true); model.KindOf(err) != model.Conflict {
		t.Errorf("removed: %v", err)
	}
	n.Release(t.Context(), "new")
	if names, _, err := n.PruneVolumes(t.Context(), runtime.PruneOptions{All: true}); err != nil || len(names) != 2 {
		t.Errorf("after it was given up: %v, %v", names, err)
	}
}

// TestRestart: volumes are there again after a restart, with their settings if these are not lost.
func TestRestart(t *testing.T) {
	n := newNode(t)
	for _, name := range []string{"data", ""} {
		if _, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: name, Labels: map[string]string{"a": "b"}}); err != nil {
			t.Fatal(err)
		}
	}
	before, err := n.ListVolumes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, lost := range []bool{false, true} {
		if lost {
			if err := errors.Join(os.Remove(n.root+"/containers.db"), os.RemoveAll(n.root+"/records")); err != nil {
				t.Fatal(err)
			}
			for _, v := range before {
				delete(v.Labels, "a")
			}
		} else if err := os.Rename(n.root+"/containers.db", n.root+"/old.db"); err != nil { // the copies are there
			t.Fatal(err)
		}
		n.open(t)
		after, err := n.ListVolumes(t.Context())
		if err != nil || len(after) != len(before) {
			t.Fatalf("%+v, %v", after, err)
		}
		for i, v := range after {
			if v.Name != before[i].Name || v.Mountpoint != before[i].Mountpoint || len(v.Labels) != len(before[i].Labels) {
				t.Errorf("lost %v: %+v", lost, v)
			}
		}
	}
}

// resolve returns a request's mounts, each as "target source-or-volume options".
func (n *node) resolve(t *testing.T, cfg container.Config, host container.HostConfig) ([]string, error) {
	t.Helper()
	defer n.Release(t.Context(), "one")
	all, _, err := n.Mounts(t.Context(), Request{
		Container: "one", Config: &cfg, Host: &host, Journal: filepath.Join(n.root, "journal"),
		Rootfs: []ctdmount.Mount{{Type: "bind", Source: t.TempDir(), Options: []string{"rw", "rbind"}}},
		MountsOf: func(ref string) ([]Mount, error) {
			if ref != "other" {
				return nil, model.Errorf(model.NotFound, "No such container: %s", ref)
			}
			return []Mount{
				{
					MountPoint: container.MountPoint{Destination: "/theirs", Type: mount.TypeBind, RW: true}, HostPath: n.root, Options: []string{"rbind"},
				},
			}, nil
		},
	})
	var out []string
	for _, m := range all {
		from := m.Name
		if docker.IsContainerID(from) {
			from = "anonymous"
		}
		if from == "" {
			from = strings.Replace(m.HostPath, n.root, "root", 1)
		}
		out = append(out, strings.Join([]string{m.Destination, from, strings.Join(m.Options, ",")}, " "))
	}
	return out, err
}

func TestMounts(t *testing.T) {
	n := newNode(t)
	dir := n.root
	if err := os.WriteFile(dir+"/file", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	many := func(m ...mount.Mount) container.HostConfig { return container.HostConfig{Mounts: m} }
	for _, c := range []struct {
		name string
		cfg  container.Config
		host container.HostConfig
		rro  error // of the machine
		want []string
	}{
		{
			"bind",
			container.Config{},
			container.HostConfig{Binds: []string{dir + ":/b", dir + "/new:/a:rshared"}},
			nil,
			[]string{"/b root rbind,rprivate", "/a root/new rbind,rshared"},
		},
		{
			"outer ones first",
			container.Config{},
			container.HostConfig{Binds: []string{dir + ":/a/b/c", dir + ":/a"}},
			nil,
			[]string{"/a root rbind,rprivate", "/a/b/c root rbind,rprivate"},
		},
		{
			"read-only with all below",
			container.Config{},
			container.HostConfig{Binds: []string{dir + ":/b:ro"}},
			nil,
			[]string{"/b root rbind,ro,rro,rprivate"},
		},
		{
			"a file has nothing below",
			container.Config{},
			container.HostConfig{Binds: []string{dir + "/file:/b:ro"}},
			nil,
			[]string{"/b root/file rbind,ro,rprivate"},
		},
		{
			"read-only on an old kernel",
			container.Config{},
			container.HostConfig{Binds: []string{dir + ":/b:ro"}},
			errors.New("old"),
			[]string{"/b root rbind,ro,rprivate"},
		},
		{
			"volume of the image",
			container.Config{Volumes: map[string]struct{}{"/v/": {}}},
			container.HostConfig{},
			nil,
			[]string{"/v anonymous rbind,rprivate"},
		},
		{
			"a named one in its place",
			container.Config{Volumes: map[string]struct{}{"/v": {}}},
			container.HostConfig{Binds: []string{"data:/v"}},
			nil,
			[]string{"/v data rbind,rprivate"},
		},
		{
			"tmpfs",
			container.Config{},
			many(mount.Mount{
				Type: mount.TypeTmpfs, Target: "/t", TmpfsOptions: &mount.TmpfsOptions{SizeBytes: 5, Mode: 0o700, Options: [][]string{{"exec"}}},
			}), nil,
			[]string{"/t  nosuid,nodev,size=5,mode=700,exec"},
		},
		{"another's", container.Config{}, container.HostConfig{VolumesFrom: []string{"other:ro"}}, nil, []string{"/theirs root rbind,ro,rro"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			n.rro = c.rro
			got, err := n.resolve(t, c.cfg, c.host)
			if d := cmp.Diff(c.want, got); d != "" || err != nil {
				t.Errorf("%v\n%s", err, d)
			}
		})
	}
	n.rro = errors.New("old")
	for name, host := range map[string]container.HostConfig{
		"no target":           {Binds: []string{dir}},
		"root":                {Binds: []string{dir + ":/"}},
		"relative":            {Binds: []string{dir + ":b"}},
		"volume, relative":    {Binds: []string{"fresh:b"}},
		"mount, relative":     many(mount.Mount{Type: mount.TypeVolume, Source: "fresh", Target: "b"}),
		"twice":               {Binds: []string{dir + ":/b", dir + ":/b/"}},
		"unknown option":      {Binds: []string{dir + ":/b:strange"}},
		"source is not there": many(mount.Mount{Type: mount.TypeBind, Source: dir + "/absent", Target: "/b"}),
		"out of the volume": many(mount.Mount{
			Type: mount.TypeVolume, Source: "data", Target: "/b", VolumeOptions: &mount.VolumeOptions{Subpath: "../x"},
		}),
		"contradiction": many(mount.Mount{
			Type: mount.TypeBind, Source: dir, Target: "/b", BindOptions: &mount.BindOptions{ReadOnlyNonRecursive: true},
		}),
	} {
		if _, err := n.resolve(t, container.Config{}, host); model.KindOf(err) != model.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := n.resolve(t, container.Config{Volumes: map[string]struct{}{"d:/data": {}}},
		container.HostConfig{}); model.KindOf(err) != model.Invalid {
		t.Errorf("anonymous volume, relative: %v", err)
	}
	if _, err := n.InspectVolume(t.Context(), "fresh"); model.KindOf(err) != model.NotFound {
		t.Errorf("a refused mount made a volume: %v", err)
	}
	forced := many(mount.Mount{
		Type: mount.TypeBind, Source: dir, Target: "/b", ReadOnly: true, BindOptions: &mount.BindOptions{ReadOnlyForceRecursive: true},
	})
	if _, err := n.resolve(t, container.Config{}, forced); model.KindOf(err) != model.Precondition {
		t.Errorf("forced on an old kernel: %v", err)
	}
}

// TestMode: inspect shows the mode that Docker shows.
func TestMode(t *testing.T) {
	n := newNode(t)
	mounts, _, err := n.Mounts(t.Context(), Request{
		Container: "one", Journal: filepath.Join(n.root, "journal"), Config: &container.Config{Volumes: map[string]struct{}{"/d": {}}},
		Host: &container.HostConfig{
			Binds: []string{"one:/a", "two:/b:ro"}, Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: "three", Target: "/c"}},
		},
	})
	if err != nil || len(mounts) != 4 {
		t.Fatal(mounts, err)
	}
	for i, want := range []string{"z", "ro", "z", ""} {
		if mounts[i].Mode != want {
			t.Errorf("%s: %q", mounts[i].Destination, mounts[i].Mode)
		}
	}
}

// Anonymous volumes are removed with a container whose creation did not finish.
func TestUnfinishedContainer(t *testing.T) {
	n := newNode(t)
	if _, err := n.resolve(t, container.Config{Volumes: map[string]struct{}{"/a": {}, "/b": {}}},
		container.HostConfig{Binds: []string{"data:/c"}}); err != nil {
		t.Fatal(err)
	}
	journal := filepath.Join(n.root, "journal")
	if err := n.RemoveUnfinished(t.Context(), journal); err != nil {
		t.Fatal(err)
	}
	if left, err := n.ListVolumes(t.Context()); err != nil || len(left) != 1 || left[0].Name != "data" {
		t.Errorf("%+v, %v", left, err)
	}
	if err := n.RemoveUnfinished(t.Context(), journal+"-absent"); err != nil {
		t.Error(err)
	}
}

// An unreadable file makes the size unknown instead of too small.
func TestDiskUsageReportsUnreadableFiles(t *testing.T) {
	if n, err := walkSize(t.Context(), t.TempDir()+"/absent", length); n != 0 || err != nil {
		t.Errorf("what is not there: %d, %v", n, err)
	}
	if _, err := walkSize(t.Context(), strings.Repeat("x", 300), length); err == nil {
		t.Error("a path that cannot be read has a size")
	}
}
