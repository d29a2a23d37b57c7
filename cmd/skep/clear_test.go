//go:build linux && !client

package main

import (
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane"
)

// TestClearNetwork: a daemon that had ended once left its bridge and tables for good.
func TestClearNetwork(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for a network namespace")
	}
	runtime.LockOSThread() // the thread ends with the test, and the namespace with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skip("no network namespace:", err)
	}
	dataRoot, execRoot := t.TempDir(), t.TempDir()
	network, err := dataplane.New(dataplane.Config{
		Dir: filepath.Join(dataRoot, "network"), ExecDir: filepath.Join(execRoot, "netns"),
		Log: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := network.Close(); err != nil {
		t.Fatal(err)
	}
	links := func() int {
		all, err := net.Interfaces()
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	if links() != 2 {
		t.Errorf("%d links with the bridge", links())
	}
	for range 2 {
		if err := clearNetwork(t.Context(), dataRoot, execRoot); err != nil {
			t.Fatal(err)
		}
		if links() != 1 {
			t.Errorf("%d links are left", links())
		}
	}
}
