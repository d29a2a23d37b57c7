package containerd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// containerd overlooks a file system that is removed while it deletes the files of another one.
func TestRemovedContainersFreeTheirSpace(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	dirs := func() []string {
		found, err := filepath.Glob(filepath.Join(b.cfg.Root, "containerd/root/io.containerd.snapshotter.v1.overlayfs/snapshots/*"))
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	ofImage := len(dirs())
	large := b.create(t, &container.Config{Cmd: []string{"true"}}, nil)
	files := filepath.Join(dirs()[ofImage], "fs")
	const count = 20000
	for i := range count {
		if err := os.WriteFile(filepath.Join(files, fmt.Sprint(i)), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	small := b.create(t, &container.Config{Cmd: []string{"true"}}, nil)
	if err := b.Remove(t.Context(), large, true, true); err != nil {
		t.Fatal(err)
	}
	until(t, "containerd deletes files", func() bool {
		left, _ := os.ReadDir(files) // none, once it is gone
		return len(left) < count
	})
	if err := b.Remove(t.Context(), small, true, true); err != nil {
		t.Fatal(err)
	}
	until(t, "both file systems are gone", func() bool { return len(dirs()) == ofImage })
}
