package volumes

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

func root(t *testing.T) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root, to mount")
	}
}

func (n *node) mustCreate(t *testing.T, name, kind, device, o string) []Mount {
	t.Helper()
	v, err := n.CreateVolume(t.Context(),
		volume.CreateRequest{Name: name, DriverOpts: map[string]string{"type": kind, "device": device, "o": o}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(v.Mountpoint, unix.MNT_DETACH) })
	return []Mount{{MountPoint: container.MountPoint{Type: mount.TypeVolume, Name: name, Source: v.Mountpoint}}}
}

// reopen is a restart of the daemon. The copies of the records outlive the file, which is still open.
func (n *node) reopen(t *testing.T) {
	t.Helper()
	if err := os.Rename(n.root+"/containers.db", n.root+"/old.db"); err != nil {
		t.Fatal(err)
	}
	n.open(t)
}

func (n *node) isMounted(t *testing.T, name string) bool {
	t.Helper()
	on, err := n.mounted()
	if err != nil {
		t.Fatal(err)
	}
	return len(on[name]) > 0
}

// TestVolumeIsMountedWhileUsed: from the first start to the last stop, also across a restart of the daemon.
func TestVolumeIsMountedWhileUsed(t *testing.T) {
	root(t)
	n := newNode(t)
	m := n.mustCreate(t, "cache", "tmpfs", "tmpfs", "size=1m,mode=0700")
	start := func(id string) {
		t.Helper()
		if err := n.Mount(t.Context(), id, m, nil); err != nil {
			t.Fatal(err)
		}
		n.runs["cache"] = append(n.runs["cache"], id)
		n.Release(t.Context(), id)
	}
	if n.isMounted(t, "cache") {
		t.Error("mounted before anybody uses it")
	}
	start("one")
	if err := os.WriteFile(filepath.Join(m[0].Source, "f"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.reopen(t)
	n.UnmountIdle(t.Context())
	start("two")
	n.Unmount(t.Context(), "one", m)
	n.runs["cache"] = []string{"two"}
	if _, err := os.Stat(filepath.Join(m[0].Source, "f")); err != nil {
		t.Errorf("while the second runs: %v", err)
	}
	n.Unmount(t.Context(), "two", m)
	delete(n.runs, "cache")
	if n.isMounted(t, "cache") {
		t.Error("mounted after the last stop")
	}
	if err := n.Mount(t.Context(), "three", m, nil); err != nil {
		t.Fatal(err)
	}
	n.Release(t.Context(), "three") // its start failed
	if n.isMounted(t, "cache") {
		t.Error("mounted after a start that failed")
	}
}

// Removing a volume that is still mounted deletes no file of that file system.
func TestRemovalSparesWhatIsMounted(t *testing.T) {
	root(t)
	n := newNode(t)
	data := t.TempDir()
	file := filepath.Join(data, "precious")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	m := n.mustCreate(t, "data", "none", data, "bind")
	if err := n.Mount(t.Context(), "one", m, nil); err != nil {
		t.Fatal(err)
	}
	if names, _, err := n.PruneVolumes(t.Context(), runtime.PruneOptions{All: true}); err != nil || len(names) > 0 {
		t.Errorf("pruned %v, %v", names, err)
	}
	n.release("one") // and the daemon was killed before it could unmount
	if err := n.RemoveVolume(t.Context(), "data", false); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Dir(m[0].Source)); !os.IsNotExist(err) {
		t.Errorf("its directory: %v", err)
	}
}

// TestUnmountSparesTheSource: what others mount in a directory stays when a volume of it is unmounted.
func TestUnmountSparesTheSource(t *testing.T) {
	root(t)
	n := newNode(t)
	dir := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	inner := filepath.Join(dir, "inner")
	if err := errors.Join(unix.Mount("tmpfs", dir, "tmpfs", 0, ""), unix.Mount("", dir, "", unix.MS_SHARED, ""),
		os.Mkdir(inner, 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, how := range []string{"bind", "rbind"} {
		m := n.mustCreate(t, how, "none", dir, how)
		if err := n.Mount(t.Context(), "one", m, nil); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", inner, "tmpfs", 0, ""); err != nil {
			t.Fatal(err)
		}
		n.Release(t.Context(), "one")
		if err := unix.Unmount(inner, 0); err != nil {
			t.Errorf("%s: the mount of others is gone: %v", how, err)
		}
	}
}

// TestImage mounts an image with a file system of its own.
func TestImage(t *testing.T) {
	root(t)
	mkfs, err := exec.LookPath("mkfs.ext4")
	if err != nil {
		t.Skip("needs mkfs.ext4 (e2fsprogs)")
	}
	n := newNode(t)
	image := filepath.Join(n.root, "disk.img")
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, 4<<20)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), mkfs, "-q", "-F", image).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v", out, err)
	}
	m := n.mustCreate(t, "disk", "ext4", image, "loop,noatime")
	if err := n.Mount(t.Context(), "one", m, nil); errors.Is(err, unix.ENODEV) || err != nil && strings.Contains(err.Error(), "/dev/loop") {
		t.Skipf("needs loop devices and ext4: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(m[0].Source, "lost+found")); err != nil {
		t.Error(err)
	}
	n.Release(t.Context(), "one")
	if n.isMounted(t, "disk") {
		t.Error("it stays mounted")
	}
}

// TestMountErrors names volume, device and reason, and no password.
func TestMountErrors(t *testing.T) {
	root(t)
	n := newNode(t)
	for _, c := range []struct {
		name, kind, device, o string
		want                  []string
	}{
		{"share", "nofs", "//10.0.0.1/share", "username=ann,password=hunter2", []string{
			"error while mounting volume '" + n.data("share") + "': failed to mount local volume: mount //10.0.0.1/share:",
			"password=********: no such device", `no file system "nofs"`,
		}},
		{"absent", "none", "/does/not/exist", "bind", []string{"mount /does/not/exist:", "data: bind: no such file or directory"}},
		{"strange", "tmpfs", "tmpfs", "colour=red", []string{"data: colour=red: invalid argument", "dmesg"}},
	} {
		err := n.Mount(t.Context(), "one", n.mustCreate(t, c.name, c.kind, c.device, c.o), nil)
		if _, ok := errors.AsType[*runtime.MountError](err); !ok || model.KindOf(err) != model.Internal {
			t.Fatalf("%s: %v", c.name, err)
		}
		for _, want := range c.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v\nlacks %q", c.name, err, want)
			}
		}
		if strings.Contains(err.Error(), "hunter2") {
			t.Error(err)
		}
	}
}

// An unresponsive server blocks only its own volume, and only once.
func TestSlowServer(t *testing.T) {
	n := newNode(t)
	asked, answer := make(chan struct{}, 2), make(chan struct{})
	n.lookup = func(context.Context, string) (netip.Addr, error) {
		asked <- struct{}{}
		<-answer
		return netip.Addr{}, errors.New("no such host")
	}
	m := n.mustCreate(t, "far", "nfs", "far.lan:/x", "")
	for range 2 {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		if err := n.Mount(ctx, "one", m, nil); err == nil || !strings.Contains(err.Error(), "far.lan:/x") ||
			!strings.Contains(err.Error(), "timed out") {
			t.Errorf("while it is waited for: %v", err)
		}
		cancel()
	}
	if _, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: "near"}); err != nil {
		t.Error(err)
	}
	if len(asked) != 1 {
		t.Errorf("asked %d times", len(asked))
	}
	close(answer)
	if err := n.Mount(t.Context(), "one", m, nil); err == nil || !strings.Contains(err.Error(), "no such host") {
		t.Errorf("at last: %v", err)
	}
}

// A task's password is not written to disk, and is supplied again by the task.
func TestPasswordOfTask(t *testing.T) {
	n := newNode(t)
	options := map[string]string{"type": "cifs", "device": "//10.0.0.1/s", "o": "password=hunter2"}
	wanted := []mount.Mount{{Type: mount.TypeVolume, Source: "share", Target: "/s", VolumeOptions: &mount.VolumeOptions{
		DriverConfig: &mount.Driver{Name: "local", Options: options},
	}}}
	mounts, _, err := n.Mounts(t.Context(), Request{
		Container: "one", Config: &container.Config{Labels: map[string]string{model.TaskLabel: "x"}}, Host: &container.HostConfig{Mounts: wanted},
	})
	if err != nil {
		t.Fatal(err)
	}
	n.reopen(t)
	if got := n.get("share").Options["o"]; got != "password="+docker.HiddenPassword {
		t.Errorf("on disk: %s", got)
	}
	n.lookup = func(context.Context, string) (netip.Addr, error) { return netip.Addr{}, errors.New("offline") }
	_ = n.Mount(t.Context(), "one", mounts, wanted) // no kernel knows this server
	if got := n.get("share").Options["o"]; got != options["o"] {
		t.Errorf("when the task starts again: %s", got)
	}
	if v, err := n.InspectVolume(t.Context(), "share"); err != nil || strings.Contains(v.Options["o"], "hunter2") {
		t.Errorf("%+v, %v", v, err)
	}
}

// An existing volume keeps its options, and a request for others gets a warning.
func TestOtherOptions(t *testing.T) {
	n := newNode(t)
	n.mustCreate(t, "data", "tmpfs", "tmpfs", "size=1m")
	var warnings []string
	ask := func(o string) {
		t.Helper()
		if _, _, err := n.Mounts(t.Context(), Request{
			Container: "one", Config: &container.Config{}, Warn: func(text string) { warnings = append(warnings, text) },
			Host: &container.HostConfig{Mounts: []mount.Mount{{
				Type: mount.TypeVolume, Source: "data", Target: "/d",
				VolumeOptions: &mount.VolumeOptions{
					DriverConfig: &mount.Driver{Options: map[string]string{"type": "tmpfs", "device": "tmpfs", "o": o}},
				},
			}}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	ask("size=1m")
	ask("size=2m")
	if len(warnings) != 1 || !strings.Contains(warnings[0], "docker volume rm data") {
		t.Error(warnings)
	}
}

// TestCopyRefusesOptions has a volume from before its stack became a copy, which leads to the directory of the source.
func TestCopyRefusesOptions(t *testing.T) {
	n := newNode(t)
	n.mustCreate(t, "staging_uploads", "none", t.TempDir(), "bind")
	options := &mount.VolumeOptions{Labels: map[string]string{stackcopies.VolumeLabel: "shop"}}
	_, _, err := n.Mounts(t.Context(), Request{
		Container: "one", Config: &container.Config{},
		Host: &container.HostConfig{Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: "staging_uploads", Target: "/d", VolumeOptions: options}}},
	})
	if err == nil || !strings.Contains(err.Error(), "the copy of stack shop") {
		t.Errorf("got %v, want a refusal", err)
	}
}
