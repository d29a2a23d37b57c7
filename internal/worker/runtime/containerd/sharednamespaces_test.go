package containerd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Containers that join a shareable IPC namespace see its /dev/shm for as long as they run.
func TestSharedMemory(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	forever := func(name string, ipc container.IpcMode) string {
		t.Helper()
		id, _, err := b.Create(t.Context(), runtime.CreateOptions{
			Name: name, Config: &container.Config{
				Image: "busybox", Cmd: []string{"sh", "-c", "echo $HOSTNAME > /dev/shm/$HOSTNAME; exec sleep 600"}, Hostname: name,
			},
			HostConfig: &container.HostConfig{IpcMode: ipc},
		})
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	start := func(ids ...string) {
		t.Helper()
		for _, id := range ids {
			if err := b.Start(t.Context(), id); err != nil {
				t.Fatal(err)
			}
		}
	}
	first := forever("first", "shareable")
	start(first, forever("second", "container:first"))
	start(forever("third", "container:second"))
	read := func(mode container.IpcMode) string {
		return b.output(t, "until [ -e /dev/shm/third ]; do sleep 0.1; done; cat /dev/shm/*", container.Config{},
			container.HostConfig{IpcMode: mode})
	}
	if got := read("container:third"); got != "first\nsecond\nthird" {
		t.Errorf("shared memory holds %q", got)
	}

	start(forever("private", ""))
	refused := forever("refused", "container:private")
	if err := b.Start(t.Context(), refused); model.KindOf(err) != model.Invalid ||
		!strings.Contains(err.Error(), "non-shareable IPC (hint: use IpcMode:shareable for the donor container)") {
		t.Errorf("joined a private namespace: %v", err)
	}

	if err := b.Kill(t.Context(), first, "KILL"); err != nil {
		t.Fatal(err)
	}
	if left, err := filepath.Glob(filepath.Join(b.cfg.Root, "run/h/*")); err != nil || len(left) > 0 {
		t.Errorf("left of a container that has ended: %v, %v", left, err)
	}
	if err := b.Start(t.Context(), refused); err == nil {
		t.Error("joined a container that does not share")
	}
	start(first)
	if _, err := os.Stat(filepath.Join(b.cfg.Root, "run/h", first, "third")); err == nil {
		t.Error("the next run has the memory of the last")
	}
}

// A container refers to a namespace donor by ID, so renames do not matter. The donor must be running at its start.
func TestDonors(t *testing.T) {
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	cmd := &container.Config{Image: "busybox", Cmd: []string{"sleep", "600"}}
	for _, host := range []container.HostConfig{
		{PidMode: "container:nobody"}, {IpcMode: "container:nobody"}, {VolumesFrom: []string{"nobody"}},
	} {
		_, _, err := b.Create(t.Context(), runtime.CreateOptions{Config: cmd, HostConfig: &host})
		if model.KindOf(err) != model.Invalid || !strings.Contains(err.Error(), "No such container: nobody") {
			t.Errorf("without a donor: %v", err)
		}
	}
	donor, _, err := b.Create(t.Context(), runtime.CreateOptions{Name: "donor", Config: cmd})
	if err != nil {
		t.Fatal(err)
	}
	id := b.create(t, cmd, &container.HostConfig{PidMode: "container:donor", NetworkMode: "container:donor"})
	if c, err := b.Inspect(t.Context(), id); err != nil || string(c.HostConfig.PidMode) != "container:"+donor ||
		string(c.HostConfig.NetworkMode) != "container:"+donor {
		t.Errorf("modes %+v, %v", c.HostConfig, err)
	}
	if err := b.Start(t.Context(), id); err == nil ||
		!strings.Contains(err.Error(), "cannot join network namespace of a non running container: container donor is created") {
		t.Errorf("started without its donor: %v", err)
	}
	other := b.create(t, cmd, &container.HostConfig{PidMode: "container:donor"})
	if err := b.Start(t.Context(), other); model.KindOf(err) != model.Internal ||
		!strings.Contains(err.Error(), "failed to join PID namespace: container "+donor+" is not running") {
		t.Errorf("started without its donor: %v", err)
	}
	for _, id := range []string{donor, id, other} {
		if err := b.Start(t.Context(), id); err != nil {
			t.Error(err)
		}
	}
}
