package containerd_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

// Containers that mount a host socket reach the server that recreates it.
func TestRemount(t *testing.T) {
	b := newBench(t, nil).withBusybox(t)
	socket := filepath.Join(b.cfg.Root, "api.sock")
	listen := func() net.Listener {
		t.Helper()
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() }) // it may be closed already
		return l
	}
	first := listen()
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, &container.HostConfig{Binds: []string{socket + ":/run/api.sock:ro"}})
	s, err := b.Inspect(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	inside := fmt.Sprintf("/proc/%d/root/run/api.sock", s.State.Pid)
	dial := func() error {
		c, err := net.Dial("unix", inside)
		if err == nil {
			err = c.Close()
		}
		return err
	}
	if err := dial(); err != nil {
		t.Fatal(err)
	}
	if err := first.Close(); err != nil { // which removes the file
		t.Fatal(err)
	}
	listen()
	if dial() == nil {
		t.Fatal("the container reached the new socket by itself: this test proves nothing")
	}
	for range 2 {
		if err := b.Remount(t.Context(), socket); err != nil {
			t.Fatal(err)
		}
		if err := dial(); err != nil {
			t.Error(err)
		}
	}
}

// A container that puts a link in the place of the socket cannot have its other mounts removed.
func TestRemountFollowsNoLink(t *testing.T) {
	b := newBench(t, nil).withBusybox(t)
	socket := filepath.Join(b.cfg.Root, "api.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}},
		&container.HostConfig{Binds: []string{socket + ":/sub/api.sock:ro"}, Tmpfs: map[string]string{"/cover": ""}})
	s, err := b.Inspect(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	proc := fmt.Sprintf("/proc/%d", s.State.Pid)
	dir := proc + "/root/sub"
	if err := errors.Join(os.Rename(dir, dir+"2"), os.Mkdir(dir, 0o700), os.Symlink("/cover", dir+"/api.sock")); err != nil {
		t.Fatal(err)
	}
	if err := b.Remount(t.Context(), socket); err == nil {
		t.Error("the socket was mounted over the link")
	}
	if mounts, err := os.ReadFile(proc + "/mountinfo"); err != nil || !strings.Contains(string(mounts), " /cover ") {
		t.Errorf("/cover was unmounted: %v\n%s", err, mounts)
	}
}
