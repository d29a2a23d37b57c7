package containerd_test

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Limits and protections of the daemon's unit, or of the shell that started it, are not inherited by containers or
// execs.
func TestNothingInherited(t *testing.T) {
	old := unix.Umask(0o077)
	defer unix.Umask(old)
	const score = "/proc/self/oom_score_adj"
	before, err := os.ReadFile(score)
	if err != nil {
		t.Fatal(err)
	}
	// Systemd lowers the daemon's; raising it shows the same and needs no capability.
	if err := os.WriteFile(score, []byte("300"), 0); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := os.WriteFile(score, before, 0); err != nil {
			t.Error(err)
		}
	}()
	t.Setenv("INHERITED", "from the daemon")
	b := newBench(t, nil).withBusybox(t)
	const look = "cat /proc/self/oom_score_adj; ulimit -n; ulimit -Hn; ulimit -c; umask; echo $INHERITED; echo $HOME"
	var files unix.Rlimit // a root that may not raise limits gives its own
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	want := "1\n1024\n" + strconv.FormatUint(min(files.Max, 1<<20), 10) + "\nunlimited\n0022\n\n/root"
	if d := cmp.Diff(want, b.output(t, look, container.Config{}, container.HostConfig{})); d != "" {
		t.Errorf("container: %s", d)
	}
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}},
		&container.HostConfig{Resources: container.Resources{Ulimits: []*container.Ulimit{{Name: "nofile", Soft: 2000, Hard: 3000}}}})
	var out bytes.Buffer
	exec, err := b.ExecCreate(t.Context(), id, &container.ExecCreateRequest{
		AttachStdout: true, Cmd: []string{"sh", "-c", "while test $(cat /proc/self/oom_score_adj) -gt 0; do :; done; " + look},
	})
	if err == nil {
		err = b.ExecStart(t.Context(), exec, runtime.Stdio{Stdout: &out})
	}
	if d := cmp.Diff("0\n2000\n3000\nunlimited\n0022\n\n/root", strings.TrimSpace(out.String())); d != "" || err != nil {
		t.Errorf("exec: %s %v", d, err)
	}
}

// A read-only mount is recursively read-only unless that is disabled.
func TestRecursiveReadOnlyMount(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	dir := t.TempDir()
	below := filepath.Join(dir, "below")
	if err := os.Mkdir(below, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", below, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(below, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	bind := func(o *mount.BindOptions) container.HostConfig {
		return container.HostConfig{Mounts: []mount.Mount{{Type: mount.TypeBind, Source: dir, Target: "/m", ReadOnly: true, BindOptions: o}}}
	}
	const try = "touch /m/x 2>/dev/null && echo top; touch /m/below/x 2>/dev/null && echo below; true"
	for _, c := range []struct {
		name string
		host container.HostConfig
		want string
	}{
		{"bind of the old form", container.HostConfig{Binds: []string{dir + ":/m:ro"}}, ""},
		{"with propagation", container.HostConfig{Binds: []string{dir + ":/m:ro,rslave"}}, ""},
		{"mount", bind(nil), ""},
		{"forced", bind(&mount.BindOptions{ReadOnlyForceRecursive: true}), ""},
		{"only the top", bind(&mount.BindOptions{ReadOnlyNonRecursive: true}), "below"},
		{"nothing below", bind(&mount.BindOptions{NonRecursive: true}), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if d := cmp.Diff(c.want, b.output(t, try, container.Config{}, c.host)); d != "" {
				t.Error(d)
			}
		})
	}
	if err := os.WriteFile(filepath.Join(below, "there"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, alone := range []bool{false, true} {
		got := b.output(t, "test -e /m/below/there && echo seen; true", container.Config{}, bind(&mount.BindOptions{NonRecursive: alone}))
		if (got == "seen") == alone {
			t.Errorf("without what is mounted below: %t, a file there: %q", alone, got)
		}
	}
	host := bind(&mount.BindOptions{ReadOnlyForceRecursive: true, ReadOnlyNonRecursive: true})
	if _, _, err := b.Create(t.Context(),
		runtime.CreateOptions{Config: &container.Config{Image: "busybox"}, HostConfig: &host}); model.KindOf(err) != model.Invalid {
		t.Errorf("options that contradict each other: %v", err)
	}
	if got := b.output(t, "touch /host/tmp/x 2>/dev/null || echo refused", container.Config{},
		container.HostConfig{Binds: []string{"/:/host:ro,rslave"}}); got != "refused" {
		t.Errorf("the whole machine, as monitoring agents mount it: %q", got)
	}
}

// withFile adds a layer with one file to an image.
func withFile(t *testing.T, img v1.Image, name, text string) v1.Image {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(text))}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	if err == nil {
		img, err = mutate.AppendLayers(img, layer)
	}
	if err != nil {
		t.Fatal(err)
	}
	return img
}

// TestSecretsBesideOthers: each secret is a mount of its own, so what the image has in
// /run/secrets stays, an entrypoint can write there, and a target may lie outside.
func TestSecretsBesideOthers(t *testing.T) {
	b := newBench(t, nil)
	img := withFile(t, busybox(t, v1.Config{Cmd: []string{"sh"}}), "run/secrets/own", "the image's\n")
	if _, err := b.Load(t.Context(), archive(t, "busybox:latest", img)); err != nil {
		t.Fatal(err)
	}
	got := b.output(t, "cd /run/secrets; cat own key sub/key ../outside; echo made > new; cat new; touch key 2>/dev/null ||"+
		" echo refused; stat -c '%a %u %g' key",
		container.Config{}, container.HostConfig{},
		runtime.File{Path: "key", Mode: 0o440, UID: 3, GID: 4, Data: []byte("secret\n")},
		runtime.File{Path: "sub/key", Mode: 0o400, Data: []byte("deep\n")},
		runtime.File{Path: "../outside", Mode: 0o400, Data: []byte("outside\n")})
	if d := cmp.Diff("the image's\nsecret\ndeep\noutside\nmade\nrefused\n440 3 4", got); d != "" {
		t.Error(d)
	}
	script := runtime.File{Path: "/start.sh", Mode: 0o555, Data: []byte("#!/bin/sh\necho ran\n")}
	if got := b.output(t, "/start.sh", container.Config{}, container.HostConfig{}, script); got != "ran" {
		t.Errorf("an executable config: %q", got)
	}
	_, _, err := b.Create(t.Context(),
		runtime.CreateOptions{Config: &container.Config{Image: "busybox"}, Files: []runtime.File{{Path: "../secrets"}}})
	if model.KindOf(err) != model.Invalid {
		t.Errorf("a secret in the place of the directory: %v", err)
	}
}

// TestUsage: what a container writes is counted.
func TestUsage(t *testing.T) {
	b := newBench(t, nil).withBusybox(t)
	id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", "dd if=/dev/zero of=/big bs=1M count=3 2>/dev/null"}}, nil)
	b.wait(t, id)
	if n, all, err := b.ContainerUsage(t.Context(), id); err != nil || n < 3<<20 || all <= n {
		t.Errorf("%d bytes, %v", n, err)
	}
}
