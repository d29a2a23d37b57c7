package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// The ioctl requests of fsfreeze, and the one that makes ext4 fail all further writes.
const (
	fsFreeze   = 0xC0045877
	fsThaw     = 0xC0045878
	fsShutdown = 0x8004587D
)

// ownDisk moves the data root of a node to an ext4 file system of its own, and returns its path.
func ownDisk(t *testing.T, s *harness.Swarm, node string) string {
	t.Helper()
	data, image := filepath.Join(s.Node(t, node).Dir, "data"), filepath.Join(t.TempDir(), "disk")
	s.Dev(t, "kill", node, "--containers")
	harness.Run(t, "mkfs.ext4", "-qF", "-m0", image, "600M")
	if err := errors.Join(os.Rename(data, data+".former"), os.Mkdir(data, 0o700)); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "mount", "-o", "loop", image, data)
	t.Cleanup(func() { _ = fsControl(data, fsThaw) }) // the swarm's removal unmounts it
	harness.Run(t, "cp", "-a", data+".former/.", data)
	s.Dev(t, "start", node)
	return data
}

func fsControl(dir string, request uint) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetPointerInt(int(f.Fd()), request, 0), f.Close())
}

// fill takes all free space of a file system, and returns the file that has it.
func fill(t *testing.T, dir string) string {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "filler"))
	if err != nil {
		t.Fatal(err)
	}
	for size := 1 << 20; size >= 1<<12; size /= 16 {
		for err = nil; err == nil; {
			_, err = f.Write(make([]byte, size))
		}
		_ = f.Sync() // which returns the blocks that were only reserved
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	return f.Name()
}

// TestSickNode makes the disk of the worker with the fewest tasks fill up, stall and fail. Releases succeed on the manager,
// the worker's task keeps running, and the worker recovers by itself.
func TestSickNode(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 1, 1)
	data := ownDisk(t, s, "w1")
	s.LoadImages(t)
	s.CreateService(t, "m1", "ballast", strings.Fields("--replicas 3 --constraint node.role==manager"))
	s.CreateService(t, "m1", "pinned", strings.Fields("--constraint node.role==worker --update-monitor 1s"))
	s.CreateService(t, "m1", "web", strings.Fields("--replicas 2 --update-order start-first --update-monitor 1s"))
	pinned := s.WantRunning(t, "m1", "pinned", 1, time.Minute)[0].ID
	update := func(service string) (string, error) {
		return s.TryDocker(t, 3*time.Minute, "m1", "service", "update", "-q", "--force", "--no-resolve-image", service)
	}
	suffer := func(cause string) {
		t.Helper()
		began := time.Now()
		if out, err := update("web"); err != nil {
			t.Fatalf("the release fails when %s: %v\n%s", cause, err, out)
		}
		t.Logf("a release took %s when %s", time.Since(began).Round(time.Second), cause)
		s.WantProblem(t, "m1", time.Minute, "node w1 cannot start tasks", cause)
		if now := s.WantRunning(t, "m1", "pinned", 1, time.Second)[0].ID; now != pinned {
			t.Fatalf("the task of the worker was %v, and is %v", pinned, now)
		}
	}

	filler := fill(t, data)
	suffer("the disk of its data root is full")
	if out, err := update("pinned"); err == nil {
		t.Fatalf("a release succeeds on the full node: %s", out)
	}
	s.WantProblem(t, "m1", time.Minute, "service pinned", "node w1 cannot start tasks", "run `skep resume pinned`")
	if now := s.WantRunning(t, "m1", "pinned", 1, time.Second)[0].ID; now != pinned {
		t.Fatalf("the failed release has replaced %v with %v", pinned, now)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	if out, err := s.Skep(t, "m1", "resume", "pinned"); err != nil {
		t.Fatal(harness.Unexpected(out, err))
	}
	s.WantProblem(t, "m1", 2*time.Minute)
	harness.Eventually(t, time.Minute, "the resumed release has replaced the task", func() error {
		now, err := s.Running(t, "m1", "pinned")
		if err != nil || len(now) != 1 || now[0].ID == pinned {
			return fmt.Errorf("the tasks are %v: %w", now, err)
		}
		pinned = now[0].ID
		return nil
	})

	if err := fsControl(data, fsFreeze); err != nil {
		t.Fatal(err)
	}
	suffer("the disk of its data root has not responded for 30s")
	if err := fsControl(data, fsThaw); err != nil {
		t.Fatal(err)
	}
	s.WantProblem(t, "m1", 2*time.Minute)
	harness.Eventually(t, time.Minute, "no rejected task has started after the thaw", func() error {
		return harness.Contains("["+s.Docker(t, "w1", "ps", "--format", "{{.Label \"com.docker.swarm.service.name\"}}")+"]", "[pinned]")
	})

	if err := fsControl(data, fsShutdown); err != nil {
		t.Fatal(err)
	}
	suffer("cannot be written")
	out, err := s.Skep(t, "m1", "events", "w1")
	if strings.Count(out, "Problem began: node w1 cannot start tasks") == 0 {
		t.Error(harness.Unexpected(out, err))
	}
}
