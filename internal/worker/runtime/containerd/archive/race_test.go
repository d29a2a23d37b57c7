package archive

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"
)

// whileSwapping repeats f for a while, and meanwhile keeps exchanging two files, as a container can.
func whileSwapping(t *testing.T, a, b string, f func()) {
	t.Helper()
	var swapper sync.WaitGroup
	end := time.Now().Add(300 * time.Millisecond)
	swapper.Go(func() {
		for time.Now().Before(end) {
			_ = unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE) // f may have removed one
		}
	})
	defer swapper.Wait()
	for time.Now().Before(end) && !t.Failed() {
		f()
	}
}

func TestSwappedLinkReachesNoHostFile(t *testing.T) {
	host := tree(t, "hostname", "hostdata")
	root := tree(t, "d/own", "own", "link", "->"+host)
	files := FS{Name: "c", Running: open(t, root)}
	whileSwapping(t, root+"/d", root+"/link", func() {
		var seen bytes.Buffer
		for _, name := range []string{"/", "/d/.", "/d/hostname"} {
			_ = files.CopyFrom(t.Context(), name, func(*container.PathStat) io.Writer { return &seen }) // it may fail
		}
		changes, _ := Changes(t.Context(), []string{root})
		fmt.Fprint(&seen, changes)
		if strings.Contains(seen.String(), "hostdata") || strings.Contains(seen.String(), "/hostname") {
			t.Error("a file of the host was read")
		}
		_ = files.CopyTo(t.Context(), "/", pack(t, "d/new", "1"), Options{Owner: me()})
	})
	if d := cmp.Diff(map[string]string{"hostname": "hostdata"}, contents(t, host)); d != "" {
		t.Error(d)
	}
}

// A socket, which cannot be opened, stands in for a device of the host, which only the daemon could open.
func TestSwappedSpecialFileIsNotOpened(t *testing.T) {
	for _, name := range []string{"file", "dir"} {
		root := tree(t, "file", "x", "dir/", "")
		if err := unix.Mknod(root+"/special", unix.S_IFSOCK|0o600, 0); err != nil {
			t.Fatal(err)
		}
		files := FS{Name: "c", Running: open(t, root)}
		whileSwapping(t, filepath.Join(root, name), root+"/special", func() {
			if err := files.CopyFrom(t.Context(), "/", func(*container.PathStat) io.Writer { return io.Discard }); err != nil {
				t.Error(err)
			}
		})
	}
}

// The path of a read-only volume leads through another volume, in which a running container moves it.
func TestSwappedMountPointStaysReadOnly(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root to mount")
	}
	root, outer, readOnly := tree(t), tree(t, "a/ro/", "", "b/ro", "->/v"), tree(t)
	files := FS{
		Name: "c", Scratch: t.TempDir(),
		Rootfs: func() ([]mount.Mount, error) {
			return []mount.Mount{{Type: "bind", Source: root, Options: []string{"rbind", "rw"}}}, nil
		},
		Volumes: []Volume{{Target: "/v", Source: outer}, {Target: "/v/a/ro", Source: readOnly, ReadOnly: true}},
	}
	whileSwapping(t, outer+"/a", outer+"/b", func() {
		_ = files.CopyTo(t.Context(), "/", pack(t, "v/a/ro/x", "1", "v/b/ro/x", "1"), Options{}) // it may fail
	})
	if got := contents(t, readOnly); len(got) > 0 {
		t.Errorf("the read-only volume has %v", got)
	}
}

func TestChangesFollowNoLinkOfTheImage(t *testing.T) {
	got, err := Changes(t.Context(), []string{tree(t, "d/f", ""), tree(t, "d", "->"+tree(t, "f", ""))})
	want := []container.FilesystemChange{{Kind: container.ChangeModify, Path: "/d"}, {Kind: container.ChangeAdd, Path: "/d/f"}}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Error(d, err)
	}
}
