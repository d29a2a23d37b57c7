package containerd_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// A layer that only looks damaged is unpacked again once, and a repair that fails is reported.
func TestSuspectLayer(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	img := withFile(t, busybox(t, v1.Config{Cmd: []string{"sh"}}), "etc/motd", "intact\n")
	ref := publish(t, img)
	pull := func() error { return b.Pull(t.Context(), ref, "", nil, func(runtime.Progress) {}) }
	if err := pull(); err != nil {
		t.Fatal(err)
	}
	snapshots := filepath.Join(b.cfg.Root, "containerd/root/io.containerd.snapshotter.v1.overlayfs/snapshots")
	found, _ := filepath.Glob(snapshots + "/*/fs/etc/motd")
	if len(found) != 1 {
		t.Fatalf("found %v", found)
	}
	motd, etc := found[0], filepath.Dir(found[0])

	// containerd numbers its snapshots, so that of a new container shows how many were made.
	made := func() (count int) {
		b.create(t, &container.Config{Cmd: []string{"true"}}, nil)
		entries, _ := os.ReadDir(snapshots)
		for _, e := range entries {
			n, _ := strconv.Atoi(e.Name())
			count = max(count, n)
		}
		return count
	}
	costOfPull := func() int {
		b.restart(t)
		before := made()
		if err := pull(); err != nil {
			t.Fatal(err)
		}
		return made() - before
	}
	intact := costOfPull()
	if err := os.Chmod(motd, 0o644); err != nil {
		t.Fatal(err)
	}
	if first, second := costOfPull(), costOfPull(); first <= intact || second != intact {
		t.Errorf("pulls made %d and then %d snapshots, and %d for an intact layer", first, second, intact)
	}

	if err := errors.Join(os.Truncate(motd, 0), unix.Mount(etc, etc, "", unix.MS_BIND, "")); err != nil { // no file can be moved there
		t.Fatal(err)
	}
	defer unix.Unmount(etc, unix.MNT_DETACH)
	b.restart(t)
	_, load := b.Load(t.Context(), archive(t, ref, img))
	for what, err := range map[string]error{"load": load, "pull": pull()} {
		if err == nil || !strings.Contains(err.Error(), "were not repaired") {
			t.Errorf("%s: %v", what, err)
		}
	}
}
