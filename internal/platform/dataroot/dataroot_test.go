package dataroot

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

func write(t *testing.T, root, rel string, size int) {
	t.Helper()
	path := filepath.Join(root, rel)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, make([]byte, size), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func mountDisk(t *testing.T, dir, size string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	if err := errors.Join(os.MkdirAll(dir, 0o700), unix.Mount("disk", dir, "tmpfs", 0, "size="+size)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

func TestCrashes(t *testing.T) {
	root := t.TempDir()
	start := func(second int64, want nodespec.Incident) {
		t.Helper()
		if got, err := MarkRunning(root, time.Unix(second, 0)); err != nil || got != want {
			t.Errorf("start at %d: %v, %v; want %v", second, got, err, want)
		}
	}
	stop := func() {
		t.Helper()
		if err := MarkStopped(root); err != nil {
			t.Fatal(err)
		}
	}
	start(1, nodespec.Incident{})
	stop()
	start(2, nodespec.Incident{})
	killed := nodespec.Incident{Time: time.Unix(3, 0).UTC(), Subject: nodespec.CrashOfDaemon}
	start(3, killed)
	stop()
	start(4, killed)
	write(t, root, runningFile, 37) // another boot
	start(5, nodespec.Incident{Time: time.Unix(5, 0).UTC(), Subject: nodespec.CrashOfHost})
}

func TestDamagedFiles(t *testing.T) {
	root := filepath.Join(t.TempDir(), "[data]")
	for _, rel := range []string{
		"containerd/root.damaged/meta.db", "containerd/root.damaged-2/meta.db", "containerd/root/meta.db", "swarm/raft/lost/wal/0.wal",
		"swarm/worker/tasks.db.damaged", "volumes/x.damaged/_data/file",
	} {
		write(t, root, rel, 1<<20)
	}
	want := func(megabytes int64, kinds ...string) {
		t.Helper()
		var got []string
		for _, r := range Repairs(root) {
			got = append(got, r.Name)
		}
		if diff := cmp.Diff(kinds, got); diff != "" {
			t.Error(diff)
		}
		if size := DamagedSize(t.Context(), root); size>>20 != megabytes {
			t.Errorf("%d bytes are removable, want %d MiB", size, megabytes)
		}
	}
	want(3, "raft", "tasks", "containerd")
	if err := RemoveDamaged(root); err != nil {
		t.Fatal(err)
	}
	want(0, "raft")
	if left := NewSizer(root).Size(t.Context(), "."); left>>20 != 3 {
		t.Errorf("%d bytes are left", left)
	}
}

func TestSizeSkipsOtherFileSystems(t *testing.T) {
	root := t.TempDir()
	mountDisk(t, filepath.Join(root, "volumes/own"), "8m")
	write(t, root, "volumes/own/file", 4<<20)
	write(t, root, "volumes/plain/file", 1<<20)
	sizer := NewSizer(root)
	if all, own := sizer.Size(t.Context(), "volumes"), sizer.Size(t.Context(), "volumes/own/file"); all>>20 != 1 || own != 0 {
		t.Errorf("%d and %d bytes", all, own)
	}
}

func TestReserveLastsForSeveralStarts(t *testing.T) {
	root := t.TempDir()
	mountDisk(t, root, "48m")
	FillReserve(root)
	if ReleaseReserve(root) {
		t.Error("released while the disk has room")
	}
	for range 4 {
		filler, err := os.CreateTemp(root, "filler")
		for err == nil {
			_, err = filler.Write(make([]byte, 1<<20))
		}
		filler.Close()
		if !ReleaseReserve(root) {
			t.Fatal("nothing was released")
		}
		FillReserve(root)
		if bytes, _ := free(root); bytes < enoughBytes {
			t.Fatalf("%d bytes are free", bytes)
		}
	}
}

func TestReserveIsKeptWhileRootHasRoom(t *testing.T) {
	root, image := t.TempDir(), filepath.Join(t.TempDir(), "disk")
	const script = `mkfs.ext4 -q -m 20 "$0" 256M && mount -o loop "$0" "$1"`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", script, image, root).CombinedOutput(); err != nil {
		t.Skipf("needs to mount ext4: %v: %s", err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(root, unix.MNT_DETACH) })
	FillReserve(root)
	filler, err := os.CreateTemp(root, "filler")
	if err != nil {
		t.Fatal(err)
	}
	defer filler.Close()
	bytes, _ := free(root)
	if err := unix.Fallocate(int(filler.Fd()), 0, 0, int64(bytes)); err != nil || ReleaseReserve(root) {
		t.Fatalf("released while root has room: %v", err)
	}
	if err := unix.Fallocate(int(filler.Fd()), 0, 0, 256<<20); !errors.Is(err, unix.ENOSPC) || !ReleaseReserve(root) {
		t.Errorf("nothing was released: %v", err)
	}
}
