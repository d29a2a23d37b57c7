package containerd_test

import (
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
)

// An image works after a power loss right after its load.
func TestImageSurvivesPowerLoss(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	disk, dir := filepath.Join(t.TempDir(), "disk"), ""
	shell := func(script string) error { return exec.Command("sh", "-ec", script, "sh", disk, dir).Run() }
	b := newBench(t, func(c *containerd.Config) {
		dir = filepath.Join(c.Root, "containerd")
		if err := shell(`truncate -s 128M "$1"; mkfs.ext4 -qF "$1"; mkdir "$2"; mount -o loop "$1" "$2"`); err != nil {
			_ = os.RemoveAll(c.Root)
			t.Skipf("needs mkfs.ext4 and loop devices: %v", err)
		}
	})
	if err := shell(`sync -f "$2"`); err != nil {
		t.Fatal(err)
	}
	pid := b.withBusybox(t).containerdPID(t)
	root, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	const shutdown, withoutFlush = 0x8004587D, 2 // EXT4_IOC_SHUTDOWN discards what has not been written
	if err := errors.Join(unix.IoctlSetPointerInt(int(root.Fd()), shutdown, withoutFlush), root.Close()); err != nil {
		t.Fatal(err)
	}
	b.stop()
	_ = unix.Kill(pid, unix.SIGKILL)
	until(t, "containerd ends", func() bool { return unix.Kill(pid, 0) != nil })
	if err := shell(`umount -l "$2"; cp --sparse=always "$1" "$1.after"; mount -o loop "$1.after" "$2"`); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	b.output(t, "true", container.Config{}, container.HostConfig{})
}

// Pulling or loading an image restores its unpacked files, although a container is based on them.
func TestDamagedFilesAreRestored(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil)
	img := withFile(t, busybox(t, v1.Config{Cmd: []string{"sh"}}), "etc/motd", "intact\n")
	ref := publish(t, img)
	for name, transfer := range map[string]func() error{
		"pull": func() error { return b.Pull(t.Context(), ref, "", nil, func(runtime.Progress) {}) },
		"load": func() error { _, err := b.Load(t.Context(), archive(t, ref, img)); return err },
	} {
		if err := transfer(); err != nil {
			t.Fatal(err)
		}
		b.create(t, &container.Config{Image: ref}, nil)
		for file, harm := range map[string]func(string) error{
			"bin/busybox": func(path string) error { return os.Truncate(path, 0) },
			"data":        os.RemoveAll,
			"etc/motd":    func(path string) error { return os.WriteFile(path, []byte("broken\n"), 0) },
		} {
			found, _ := filepath.Glob(filepath.Join(b.cfg.Root, "containerd/root/*overlayfs/snapshots/*/fs", file))
			if len(found) != 1 || harm(found[0]) != nil {
				t.Fatalf("cannot damage %s: %v", file, found)
			}
		}
		b.restart(t)
		if err := transfer(); err != nil {
			t.Fatal(err)
		}
		if got := b.output(t, "cat /etc/motd /data/seed", container.Config{Image: ref}, container.HostConfig{}); got != "intact\nfrom the image" {
			t.Errorf("after a %s: %q", name, got)
		}
	}
}

// publish serves an image from a registry on loopback, and returns its name.
func publish(t *testing.T, img v1.Image) string {
	t.Helper()
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(server.Close)
	ref, err := name.ParseReference(server.Listener.Addr().String() + "/app:1")
	if err == nil {
		err = remote.Write(ref, img)
	}
	if err != nil {
		t.Fatal(err)
	}
	return ref.String()
}
