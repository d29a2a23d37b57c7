package harness

import (
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// UseSmallDisk restarts a node with its data root on a file system of 300 MB, which is always low on space. It returns
// that directory, and a function that kills the node with its containers, calls whileOff and starts the node.
func (s *Swarm) UseSmallDisk(t *testing.T, node string) (dataRoot string, reboot func(whileOff func())) {
	t.Helper()
	disk := t.TempDir()
	if err := syscall.Mount("disk", disk, "tmpfs", 0, "size=300m,mode=711"); err != nil {
		t.Fatal(err)
	}
	return s.moveDataRoot(t, node, disk)
}

// UseExt4Disk is UseSmallDisk with ext4 on a loop device of a size such as "2G".
func (s *Swarm) UseExt4Disk(t *testing.T, node, size string) (dataRoot string) {
	t.Helper()
	disk, file := t.TempDir(), filepath.Join(t.TempDir(), "disk")
	Run(t, "sh", "-ec", `truncate -s "$1" "$2"; mkfs.ext4 -q -m 0 "$2"; mount -o loop "$2" "$3"`, "sh", size, file, disk)
	dataRoot, _ = s.moveDataRoot(t, node, disk)
	return dataRoot
}

// moveDataRoot restarts a node on the file system that is mounted at disk, and unmounts that after the test.
func (s *Swarm) moveDataRoot(t *testing.T, node, disk string) (dataRoot string, reboot func(whileOff func())) {
	t.Helper()
	dataRoot = filepath.Join(s.Node(t, node).Dir, "data")
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	start := func(whileOff func()) {
		Run(t, "sh", "-c", `mountpoint -q "$2" || mount --bind "$1" "$2"`, "sh", disk, dataRoot) // a kill unmounts it
		whileOff()
		s.Dev(t, "start", node)
		s.Refresh(t)
	}
	s.Dev(t, "kill", node, "--containers")
	Run(t, "cp", "-a", "--sparse=always", dataRoot+"/.", disk)
	start(func() {})
	return dataRoot, func(whileOff func()) {
		s.Dev(t, "kill", node, "--containers")
		start(whileOff)
	}
}

// WithRandomLayer returns an image with one more layer, which has a file of random bytes.
func WithRandomLayer(t *testing.T, base v1.Image, bytes int64) v1.Image {
	t.Helper()
	layer, err := random.Layer(bytes, types.DockerLayer)
	if err != nil {
		t.Fatal(err)
	}
	img, err := mutate.AppendLayers(base, layer)
	if err != nil {
		t.Fatal(err)
	}
	return img
}

// LoadImage loads an image on a node under a tag, and returns its ID.
func (s *Swarm) LoadImage(t *testing.T, node, ref string, img v1.Image) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "image.tar")
	tag, err := name.NewTag(ref)
	if err != nil {
		t.Fatal(err)
	}
	id, err := img.ConfigName()
	err = errors.Join(err, tarball.WriteToFile(file, tag, img))
	if err != nil {
		t.Fatal(err)
	}
	s.Docker(t, node, "load", "-i", file)
	_ = os.Remove(file) // else after the test
	return id.String()
}

// PullVariant has a node that has the test image pull a variant of it, and returns the variant's name.
func (s *Swarm) PullVariant(t *testing.T, node string) string {
	t.Helper()
	l, err := ListenIn(t.Context(), s.Node(t, node).PID, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}}
	FillRegistry(t, s, node, server.Config.Handler)
	server.Start()
	defer server.Close()
	ref := l.Addr().String() + "/hive/app:1"
	s.Docker(t, node, "pull", ref)
	return ref
}
