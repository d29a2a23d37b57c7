package containerd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// copyOf returns a function that restores a file to its current content.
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

// Restoring an older containers.db neither loses newer containers and volumes nor revives removed ones.
func TestOlderDatabase(t *testing.T) {
	slow.Skip(t)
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

// Restoring an older copy of containerd's snapshot database affects only newer snapshots, which are set aside.
func TestOlderFileSystems(t *testing.T) {
	slow.Skip(t)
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
	if err := b.Start(t.Context(), later); err == nil || !strings.Contains(err.Error(), "recreate the container") {
		t.Errorf("start of a container without its file system: %v", err)
	}
	kept, err := filepath.Glob(filepath.Join(b.cfg.Root, "containerd/snapshots.damaged/*/fs/tmp/it"))
	if err != nil || len(kept) != 1 {
		t.Errorf("the container's files: %v, %v", kept, err)
	}
}

// A volume whose directory is missing is not silently replaced by an empty one.
func TestLostVolumeData(t *testing.T) {
	slow.Skip(t)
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

// A containerd whose PID file is damaged is found and keeps running.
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
