package faults

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestFullDisk fills the disk of the leader's raft log. Another manager takes over, and the first one rejoins
// automatically when space is available.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 0)
	m := s.ByRole("manager")
	raft := func(n string) string { return filepath.Join(s.Node(t, n).Dir, "data", "swarm", "raft") }
	for _, n := range m {
		s.Dev(t, "kill", n)
	}
	for _, n := range m {
		moved := raft(n) + ".moved"
		if err := os.Rename(raft(n), moved); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(os.Mkdir(raft(n), 0o700), syscall.Mount("tmpfs", raft(n), "tmpfs", 0, "size=200m")); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Unmount(raft(n), syscall.MNT_DETACH) })
		harness.Run(t, "cp", "-a", "--sparse=always", moved+"/.", raft(n))
		s.Dev(t, "start", n)
	}
	s.WantManagers(t, 3, m)
	full, err := s.Leader(t, m[0])
	if err != nil {
		t.Fatal(err)
	}

	filler, err := os.Create(filepath.Join(raft(full), "filler"))
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = filler.Write(make([]byte, 1<<20))
	}
	if err := filler.Close(); err != nil {
		t.Fatal(err)
	}
	var sockets []string
	for _, one := range m {
		if one != full {
			sockets = append(sockets, s.Node(t, one).Socket)
		}
	}
	api := newConfigClient(0, sockets, nil)
	other := m[0]
	if other == full {
		other = m[1]
	}
	text := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("x", 900_000)))
	written := 0
	for begin := time.Now(); ; {
		code, data, err := api.do("POST", "/configs/create", map[string]any{"Name": fmt.Sprint("big", written), "Data": text})
		if code == http.StatusCreated {
			written++
		} else if time.Since(begin) > 2*time.Minute {
			t.Fatalf("after %d configs: %d %s %v", written, code, data, err)
		}
		if written%8 != 0 && code == http.StatusCreated {
			continue
		}
		if leader, err := s.Leader(t, other); err == nil && leader != full {
			break
		}
	}
	if err := os.Remove(filler.Name()); err != nil {
		t.Fatal(err)
	}
	s.WantManagers(t, 3, m)
	if n := strings.Count(s.Docker(t, full, "config", "ls", "-q"), "\n") + 1; n < written {
		t.Errorf("%d configs of %d are left", n, written)
	}
}

// TestBootOnFullDisk reboots a worker with a damaged database, and then with a full disk. It runs the commands that status
// advises.
func TestBootOnFullDisk(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	want := func(command string, words ...string) {
		t.Helper()
		harness.Eventually(t, time.Minute, command, func() error {
			out, err := s.Skep(t, "m1", strings.Fields(command)...)
			for _, word := range words {
				err = errors.Join(err, harness.Contains(out, word))
			}
			return err
		})
	}
	data, reboot := s.UseSmallDisk(t, "w1")
	s.Docker(t, "w1", "load", "-i", harness.Images(t))
	s.Docker(t, "w1", "create", testimage.V1)
	reboot(func() {
		harness.Run(t, "truncate", "-s", "5000", filepath.Join(data, "containerd/root/io.containerd.metadata.v1.bolt/meta.db"))
	})
	want("events w1", "its daemon crashed", "set aside what was damaged: containerd's database")
	want("status", "node w1 recently set aside")
	s.Docker(t, "w1", "system", "df")

	s.Docker(t, "w1", "volume", "create", "uploads")
	reboot(func() {
		_, _ = harness.Try(t, time.Minute, "dd", "if=/dev/zero", "bs=1M", "of="+filepath.Join(data, "volumes/uploads/_data/big")) // until ENOSPC
	})
	want("status", data+" ", "(volumes ", "damaged files", "`skep volume ls`")
	if log := s.DaemonLog(t, "w1"); !strings.Contains(log, "starts on its reserved space") || strings.Contains(log, "no space left") {
		t.Errorf("the daemon has logged\n%s", log)
	}
	want("disk prune w1", "removed 0 images", "`skep disk prune --damaged w1`")
	want("disk prune --damaged w1", "w1: freed about")
	if _, err := os.Stat(filepath.Join(data, "containerd/root.damaged")); err == nil {
		t.Error("the damaged files are still there")
	}
	want("disk auto-prune", "is on")
	want("disk auto-prune off", "is off")
	if out, _ := s.Skep(t, "m1", "status"); strings.Contains(out, "auto-prune") {
		t.Errorf("status advises auto-prune for a node without images:\n%s", out)
	}
	want("disk auto-prune on", "is on")
}
