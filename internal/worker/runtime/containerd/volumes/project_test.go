package volumes

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

func seedOf(t *testing.T, headers ...tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
	}
	return b.Bytes()
}

// projectRequest mounts the project volume data at /data, for a task that runs as uid.
func projectRequest(t *testing.T, uid uint32, readOnly bool, seed []byte) Request {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can change the owner of files")
	}
	return Request{
		Config: &container.Config{Labels: map[string]string{model.TaskLabel: ""}}, Seeds: map[string][]byte{"data": seed},
		User: func() (specs.User, error) { return specs.User{UID: uid}, nil },
		Host: &container.HostConfig{Mounts: []mount.Mount{{
			Type: mount.TypeVolume, Source: "data", Target: "/data", ReadOnly: readOnly,
			VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{volumespec.FilesLabel: volumespec.FilesCopy}},
		}}},
	}
}

// wantOwner mounts a request, and checks the owner of a file of its volume; -1 stands for a missing file.
func (n *node) wantOwner(t *testing.T, r Request, file string, want int) {
	t.Helper()
	_, _, err := n.Mounts(t.Context(), r)
	got, st := -1, unix.Stat_t{}
	if unix.Lstat(filepath.Join(n.data("data"), file), &st) == nil {
		got = int(st.Uid)
	}
	if err != nil || got != want {
		t.Errorf("the owner of %s is %d, want %d: %v", file, got, want, err)
	}
}

func TestProjectVolumeIsFilledOnce(t *testing.T) {
	n, seed := newNode(t), seedOf(t, tar.Header{Name: "file"})
	var readers sync.WaitGroup
	for range 8 {
		r := projectRequest(t, 5, true, seed)
		readers.Go(func() { n.wantOwner(t, r, "file", 0) })
	}
	readers.Wait()
	n.wantOwner(t, projectRequest(t, 6, false, seed), "file", 6)
	n.wantOwner(t, projectRequest(t, 7, false, seed), "file", 6)
	if err := os.Remove(filepath.Join(n.data("data"), "file")); err != nil {
		t.Fatal(err)
	}
	n.wantOwner(t, projectRequest(t, 6, false, seed), "file", -1)
}

func TestProjectVolumeHidesTheImage(t *testing.T) {
	n, r, layer := newNode(t), projectRequest(t, 0, false, nil), t.TempDir()
	if err := errors.Join(os.MkdirAll(layer+"/data/shipped", 0o755), os.Chown(layer+"/data", 70, 70)); err != nil {
		t.Fatal(err)
	}
	r.Rootfs = []ctdmount.Mount{{Type: "overlay", Options: []string{"lowerdir=" + layer}}}
	n.wantOwner(t, r, ".", 70)
	n.wantOwner(t, r, "shipped", -1)
}

func TestBadSeedLeavesNoFiles(t *testing.T) {
	n, good := newNode(t), tar.Header{Name: "file"}
	for _, bad := range []tar.Header{
		{Name: "../id"},
		{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "/"},
		{Name: "disk", Typeflag: tar.TypeBlock},
		{Name: "cut", Size: 9},
		{Name: "up", Typeflag: tar.TypeSymlink, Linkname: "../id"},
		{Name: "hard", Typeflag: tar.TypeLink, Linkname: "file"},
	} {
		_, _, err := n.Mounts(t.Context(), projectRequest(t, 6, false, seedOf(t, good, bad)))
		if empty, _ := isEmpty(n.data("data")); err == nil || !empty {
			t.Errorf("%s: %v; the volume is empty: %t", bad.Name, err, empty)
		}
	}
	n.wantOwner(t, projectRequest(t, 6, false, seedOf(t, good)), "file", 6)
}

func TestSeedKeepsModesLinksAndOwners(t *testing.T) {
	n := newNode(t)
	r := projectRequest(t, 6, false, seedOf(t,
		tar.Header{Name: ".", Typeflag: tar.TypeDir, Mode: 0o1777}, tar.Header{Name: "theirs", Mode: 0o4666, Uid: 33, Uname: "33"},
		tar.Header{Name: "roots", Uname: "0"}, tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "theirs"}))
	for file, owner := range map[string]int{".": 6, "theirs": 33, "roots": 0, "link": 6} {
		n.wantOwner(t, r, file, owner)
	}
	for file, want := range map[string]string{".": "dtrwxrwxrwx", "theirs": "-rw-rw-rw-", "link": "Lrwxrwxrwx"} {
		if info, err := os.Lstat(filepath.Join(n.data("data"), file)); err != nil || info.Mode().String() != want {
			t.Errorf("%s is %v, want the mode %s: %v", file, info, want, err)
		}
	}
}
