package secrets

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Kernels before 6.4 lack the tmpfs option noswap.
func TestMemoryWithoutNoswap(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root to mount")
	}
	dir := t.TempDir()
	if err := mountRAM(dir, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if !inMemory(dir) || inMemory(filepath.Dir(dir)) {
		t.Errorf("%s in memory: %v, its parent: %v", dir, inMemory(dir), inMemory(filepath.Dir(dir)))
	}
}

// TestMounts: each file is a mount of its own, wherever the container wants it.
func TestMounts(t *testing.T) {
	dir := t.TempDir()
	file := func(path string) runtime.File {
		return runtime.File{Path: path, Mode: 0o440, UID: os.Getuid(), GID: os.Getgid(), Data: []byte(path)}
	}
	if err := fill(dir, []runtime.File{file("key"), file("sub/key"), file("/etc/app.conf"), file("../outside")}); err != nil {
		t.Fatal(err)
	}
	all, err := mounts(dir)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, m := range all {
		text, err := os.ReadFile(m.Source)
		if err != nil {
			t.Fatal(err)
		}
		got[m.Destination] = string(text)
	}
	want := map[string]string{
		"/run/secrets/key": "key", "/run/secrets/sub/key": "sub/key", "/etc/app.conf": "/etc/app.conf", "/run/outside": "../outside",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
	for _, path := range []string{"/", ".", "../secrets"} {
		if err := fill(t.TempDir(), []runtime.File{file(path)}); model.KindOf(err) != model.Invalid {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := (Store{Dir: dir}).Mounts("absent"); model.KindOf(err) != model.Precondition || !errors.Is(err, runtime.ErrRecreate) {
		t.Errorf("files that are gone: %v", err)
	}
}
