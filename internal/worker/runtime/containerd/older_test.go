package containerd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
)

// copyOf returns what puts a file back as it is at this moment.
func copyOf(t *testing.T, path string) (putBack func()) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestOlderDatabase: an older copy of containers.db takes no container or volume away that came later,
// and brings none back that was removed.
func TestOlderDatabase(t *testing.T) {
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	removed := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	b.stop()
	putBack := copyOf(t, filepath.Join(b.cfg.Root, "containers.db"))
	b.start(t)
	if err := b.Remove(t.Context(), removed, true, true); err != nil {
		t.Fatal(err)
	}
	if _, err := b.CreateVolume(t.Context(), volume.CreateRequest{Name: "later"}); err != nil {
		t.Fatal(err)
	}
	later := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}, Labels: map[string]string{"a": "b"}}, nil)
	pid := b.state(t, later).Pid
	b.stop()
	putBack()
	for range 2 {
		b.start(t)
		if c, err := b.Inspect(t.Context(), later); err != nil || c.State.Pid != pid || c.Config.Labels["a"] != "b" {
			t.Errorf("the later container: %+v, %v", c, err)
		}
		if _, err := b.InspectVolume(t.Context(), "later"); err != nil {
			t.Error(err)
		}
		if _, err := b.Inspect(t.Context(), removed); model.KindOf(err) != model.NotFound {
			t.Errorf("the removed container: %v", err)
		}
		b.stop()
	}
	b.start(t)
	if kept, err := filepath.Glob(filepath.Join(b.cfg.Root, "containers.db.damaged*")); err != nil || len(kept) != 1 {
		t.Errorf("set aside: %v, %v", kept, err)
	}
}

// TestOlderFileSystems: an older copy of containerd's list of file systems costs those that came later,
// which are set aside, and no other container.
func TestOlderFileSystems(t *testing.T) {
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	b.cutPower(t)
	putBack := copyOf(t, filepath.Join(b.cfg.Root, "containerd/root/io.containerd.snapshotter.v1.overlayfs/metadata.db"))
	b.start(t)
	later := b.run(t, &container.Config{Cmd: []string{"sh", "-c", "echo precious > /tmp/it"}}, nil)
	b.wait(t, later)
	b.cutPower(t)
	putBack()
	b.start(t)
	b.output(t, "true", container.Config{}, container.HostConfig{})
	if err := b.Start(t.Context(), later); err == nil || !strings.Contains(err.Error(), "create the container anew") {
		t.Errorf("start of a container without its file system: %v", err)
	}
	kept, err := filepath.Glob(filepath.Join(b.cfg.Root, "containerd/snapshots.damaged/*/fs/tmp/it"))
	if err != nil || len(kept) != 1 {
		t.Errorf("the container's files: %v, %v", kept, err)
	}
}

// TestLostVolumeData: a volume whose directory is gone is not replaced by an empty one unasked.
func TestLostVolumeData(t *testing.T) {
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	host := &container.HostConfig{Binds: []string{"data:/data"}}
	id := b.run(t, &container.Config{Cmd: []string{"true"}}, host)
	b.wait(t, id)
	v, err := b.InspectVolume(t.Context(), "data")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Dir(v.Mountpoint)); err != nil {
		t.Fatal(err)
	}
	if err := b.Start(t.Context(), id); err == nil || !strings.Contains(err.Error(), "mkdir -p "+v.Mountpoint) {
		t.Errorf("start: %v", err)
	}
	if err := os.MkdirAll(v.Mountpoint, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := b.Start(t.Context(), id); err != nil {
		t.Error(err)
	}
}

// TestLostPID: a containerd whose pid file was damaged is found, and serves on.
func TestLostPID(t *testing.T) {
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	pid := b.containerdPID(t)
	b.stop()
	if err := os.Truncate(filepath.Join(b.cfg.Root, "containerd/pid"), 0); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if now := b.containerdPID(t); now != pid {
		t.Errorf("containerd was process %d and is %d", pid, now)
	}
	if s := b.state(t, id); !s.Running {
		t.Errorf("%+v", s)
	}
}
