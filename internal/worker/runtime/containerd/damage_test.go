package containerd_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Whatever happens to containers.db, all containers and volumes keep their settings, and running containers are
// unaffected.
func TestDamagedDatabase(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	path := filepath.Join(b.cfg.Root, "containers.db")
	if _, err := b.CreateVolume(t.Context(), volume.CreateRequest{Name: "data", Labels: map[string]string{"a": "b"}}); err != nil {
		t.Fatal(err)
	}
	runs := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}, Labels: map[string]string{"c": "d"}},
		&container.HostConfig{Binds: []string{"data:/data"}})
	ended := b.run(t, &container.Config{Cmd: []string{"sh", "-c", "exit 3"}}, nil)
	b.wait(t, ended)
	pid := b.state(t, runs).Pid
	for name, harm := range map[string]func() error{
		"cut":     func() error { return os.Truncate(path, 5000) },
		"emptied": func() error { return os.Truncate(path, 0) },
		"gone":    func() error { return os.Remove(path) },
	} {
		b.stop()
		if err := harm(); err != nil {
			t.Fatal(err)
		}
		b.start(t)
		c, err := b.Inspect(t.Context(), runs)
		if err != nil || c.State.Pid != pid || c.Config.Labels["c"] != "d" || len(c.Mounts) != 1 {
			t.Errorf("%s: running container: %+v, %v", name, c, err)
		}
		if s := b.state(t, ended); s.Status != container.StateExited || s.ExitCode != 3 {
			t.Errorf("%s: ended container: %+v", name, s)
		}
		if v, err := b.InspectVolume(t.Context(), "data"); err != nil || v.Labels["a"] != "b" {
			t.Errorf("%s: volume: %+v, %v", name, v, err)
		}
	}
	if kept, err := filepath.Glob(path + ".damaged*"); err != nil || len(kept) != 2 {
		t.Errorf("set aside: %v, %v", kept, err)
	}
	// A node that was upgraded has no copies before its first start.
	b.stop()
	if err := os.RemoveAll(filepath.Join(b.cfg.Root, "records")); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 0); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if s := b.state(t, runs); s.Pid != pid || !strings.Contains(s.Error, "settings of this container were lost") {
		t.Errorf("container without settings: %+v", s)
	}
	if _, err := b.InspectVolume(t.Context(), "data"); err != nil {
		t.Error(err)
	}
}

// If containerd's database is damaged, only its contents are lost: the daemon starts, and no file is deleted.
func TestDamagedContainerd(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", "echo precious > /tmp/it"}}, nil)
	b.wait(t, id)
	pid := b.containerdPID(t)
	b.stop()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	until(t, "containerd ends", func() bool { return unix.Kill(pid, 0) != nil })
	if err := os.Truncate(filepath.Join(b.cfg.Root, "containerd/root/io.containerd.metadata.v1.bolt/meta.db"), 5000); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if err := b.Start(t.Context(), id); err == nil || !strings.Contains(err.Error(), "recreate the container") {
		t.Errorf("start of a container without its file system: %v", err)
	}
	if written, _, err := b.ContainerUsage(t.Context(), id); written != 0 || err != nil {
		t.Errorf("size of a container without its file system: %d, %v", written, err)
	}
	kept, err := filepath.Glob(filepath.Join(b.cfg.Root,
		"containerd/root.damaged/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/tmp/it"))
	if err != nil || len(kept) != 1 {
		t.Errorf("the container's files: %v, %v", kept, err)
	}
	b.withBusybox(t).output(t, "true", container.Config{}, container.HostConfig{})
}

// An unreachable containerd is restarted, and callers wait no longer than that takes.
func TestSocketGone(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	before := b.containerdPID(t)
	if err := os.Remove(filepath.Join(b.cfg.Root, "run/containerd.sock")); err != nil {
		t.Fatal(err)
	}
	until(t, "containerd is started again", func() bool { return b.containerdPID(t) != before })
	b.output(t, "true", container.Config{}, container.HostConfig{})
	if s := b.state(t, id); !s.Running {
		t.Errorf("%+v", s)
	}
}

// A node whose containerd fails reports that, and still provides its description.
func TestContainerdTrouble(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil)
	probe := func() string {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		if err := b.Checks()[0].Probe(ctx); err != nil {
			return err.Error()
		}
		return ""
	}
	if why := probe(); why != "" {
		t.Errorf("a containerd that works: %s", why)
	}
	inTheWay := filepath.Join(b.cfg.Root, "containerd/config.toml")
	pid := b.containerdPID(t)
	if err := errors.Join(os.Remove(inTheWay), os.Mkdir(inTheWay, 0o700), unix.Kill(pid, unix.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	until(t, "the loss is told", func() bool { return probe() == "containerd does not answer" })
	if info, err := b.Info(context.Background()); err != nil || info.NCPU == 0 {
		t.Errorf("the node does not describe itself: %+v, %v", info, err)
	}
	if err := os.Remove(inTheWay); err != nil {
		t.Fatal(err)
	}
	until(t, "the restarts are told", func() bool { return probe() == "containerd keeps exiting" })
}

// Leftovers of a killed daemon, and nothing else, are removed while the next one runs.
func TestSweep(t *testing.T) {
	t.Parallel()
	net := &places{here: map[string]bool{}}
	b := newBench(t, nil).withBusybox(t)
	stays := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil, runtime.File{Path: "k", Mode: 0o400, Data: []byte("x")})
	before := b.traces(t, net)
	lost := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil, runtime.File{Path: "k", Mode: 0o400, Data: []byte("x")})
	pid := b.state(t, lost).Pid
	b.stop()
	b.records(t, func(records *bbolt.Bucket) error { return records.Delete([]byte(lost)) })
	b.start(t)
	if err := b.Sweep(context.Background()); err != nil {
		t.Fatal(err)
	}
	if unix.Kill(pid, 0) == nil {
		t.Error("an unknown container keeps running")
	}
	if s := b.state(t, stays); !s.Running {
		t.Errorf("%+v", s)
	}
	if diff := cmp.Diff(before, b.traces(t, net)); diff != "" {
		t.Errorf("left on the node:\n%s", diff)
	}
}

// Anonymous volumes are removed with a container that a killed daemon did not finish creating, and are kept if the
// container's record is lost.
func TestInterruptedCreation(t *testing.T) {
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	volumes := map[string]string{} // by container
	cut, lost := "", ""
	for _, id := range []*string{&cut, &lost} {
		*id = b.create(t, &container.Config{Cmd: []string{"true"}, Volumes: map[string]struct{}{"/data": {}}}, nil)
		c, err := b.Inspect(t.Context(), *id)
		if err != nil {
			t.Fatal(err)
		}
		volumes[*id] = c.Mounts[0].Name
	}
	b.stop()
	b.records(t, func(records *bbolt.Bucket) error {
		return errors.Join(records.Delete([]byte(cut)), records.Delete([]byte(lost)))
	})
	list := filepath.Join(b.cfg.Root, "containers", cut, "new-volumes") // as before the end of the creation
	if err := os.WriteFile(list, []byte(volumes[cut]+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	left, err := filepath.Glob(filepath.Join(b.cfg.Root, "volumes/[^.]*"))
	if diff := cmp.Diff([]string{filepath.Join(b.cfg.Root, "volumes", volumes[lost])}, left); diff != "" || err != nil {
		t.Errorf("volumes: %v\n%s", err, diff)
	}
}
