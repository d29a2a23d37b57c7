package harness

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
)

// UseSmallDisk restarts a node with its data root on a file system of 300 MB, which is always low on space. It returns
// that directory, and a function that kills the node with its containers, calls whileOff and starts the node.
func (s *Swarm) UseSmallDisk(t *testing.T, node string) (dataRoot string, reboot func(whileOff func())) {
	t.Helper()
	dataRoot, disk := filepath.Join(s.Node(t, node).Dir, "data"), t.TempDir()
	if err := syscall.Mount("disk", disk, "tmpfs", 0, "size=300m,mode=711"); err != nil {
		t.Fatal(err)
	}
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
