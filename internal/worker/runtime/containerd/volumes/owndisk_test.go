package volumes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/volume"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// mountDisk mounts a small file system for the rest of a test.
func mountDisk(t *testing.T, dir, options string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	succeed(t, unix.Mount("disk", dir, "tmpfs", 0, options))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

// withDisk returns a node whose volume "data" has a file system of its own.
func withDisk(t *testing.T) *node {
	t.Helper()
	n := newNode(t)
	v, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: "data", Labels: map[string]string{"team": "shop"}})
	succeed(t, err)
	mountDisk(t, v.Mountpoint, "size=1m,mode=750")
	return n
}

// entries lists what a container finds in the volume "data", with the mode of its root.
func (n *node) entries(t *testing.T) string {
	t.Helper()
	content, err := n.start(t, "data")
	if err != nil {
		return "locked"
	}
	list, err := os.ReadDir(n.data("data"))
	succeed(t, err)
	info, err := os.Stat(n.data("data"))
	succeed(t, err)
	list = slices.DeleteFunc(list, func(e os.DirEntry) bool { return e.Name() == runtime.StashDir })
	return fmt.Sprintf("%o %v %q", info.Mode().Perm(), list, content)
}

const (
	oldEntries   = `750 [- f d only-old/] "old data"`
	newEntries   = `755 [- f] "backup data"`
	emptyEntries = ` [] ""`
)

// restoreOf returns a restore of "data" and "logs" whose new copy is complete.
func restoreOf(t *testing.T, from, to *node) *transfer {
	t.Helper()
	tr := newTransfer(t, restore, 1, from, to, "old ", "backup ")
	succeed(t, errors.Join(os.Mkdir(filepath.Join(from.data("data"), "only-old"), 0o700), os.Chmod(from.data("data"), 0o750)))
	succeed(t, tr.fill(t.Context()))
	return tr
}

// revertOf returns the revert of a completed transfer.
func revertOf(t *testing.T, earlier *transfer, number int) *transfer {
	t.Helper()
	tr := newTransfer(t, revert, number, earlier.to, earlier.from, earlier.after, earlier.before)
	tr.Reverts = earlier.GetId()
	return tr
}

// diskCase is a transfer that involves a disk, with what the volume holds before and after it.
type diskCase struct {
	*transfer

	former, next string
}

func diskCases() map[string]func(*testing.T) diskCase {
	cases := map[string]func(*testing.T) diskCase{}
	for name, nodes := range map[string]func(*testing.T) (from, to *node){
		"in place":       func(t *testing.T) (_, _ *node) { t.Helper(); n := withDisk(t); return n, n },
		"off a disk":     func(t *testing.T) (_, _ *node) { t.Helper(); return withDisk(t), newNode(t) },
		"to an idle one": func(t *testing.T) (_, _ *node) { t.Helper(); return newNode(t), withDisk(t) },
	} {
		cases["restore "+name] = func(t *testing.T) diskCase {
			t.Helper()
			from, to := nodes(t)
			return diskCase{restoreOf(t, from, to), oldEntries, newEntries}
		}
		cases["revert of a restore "+name] = func(t *testing.T) diskCase {
			t.Helper()
			earlier := cases["restore "+name](t)
			earlier.finish(t)
			return diskCase{revertOf(t, earlier.transfer, 2), newEntries, oldEntries}
		}
	}
	return cases
}

// A transfer of a volume with its own disk can be completed or undone after any change, and shows no mixture of copies.
func TestOwnDiskInterrupted(t *testing.T) {
	slow.Skip(t)
	inMemory(t)
	for name, prepare := range diskCases() {
		for _, course := range []string{"completed", "undone", "interrupted undo", "forgotten"} {
			t.Run(name+"/"+course, func(t *testing.T) {
				changes := 1
				for ; prepare(t).interrupted(t, changes, course); changes++ {
					if t.Failed() {
						t.Fatalf("after %d changes", changes)
					}
				}
				if changes < 6 {
					t.Errorf("only %d points of interruption", changes-1)
				}
			})
		}
	}
}

// interrupted reports whether the transfer had that many changes.
func (c diskCase) interrupted(t *testing.T, changes int, course string) bool {
	t.Helper()
	calls := callsOf(c.lock, c.install, c.retire)
	switch course {
	case "undone", "forgotten":
		calls = calls[:2]
	case "interrupted undo":
		succeed(t, errors.Join(c.lock(t.Context()), c.install(t.Context())))
		calls = callsOf(c.undo)
	}
	calls = c.interrupt(t, changes, calls...)
	if calls == nil {
		return false
	}
	for _, n := range c.nodes() {
		if n.restart(t); course == "forgotten" {
			succeed(t, n.UnlockVolumes(t.Context(), []string{"data"}))
		}
		if got := n.entries(t); got != "locked" && got != c.former && got != c.next && (c.from == c.to || got[3:] != emptyEntries) {
			t.Errorf("a container finds %s", got)
		}
	}
	switch course {
	case "forgotten":
		return true
	case "undone":
		calls = callsOf(c.undo)
	}
	for _, call := range calls {
		succeed(t, errors.Join(call(t.Context()), call(t.Context())))
	}
	c.wantEnd(t, course == "completed")
	return true
}

func callsOf[F any](calls ...F) []F { return calls }

// wantEnd checks the current copy, that the other can still be put to use, and that a purge leaves no stash.
func (c diskCase) wantEnd(t *testing.T, switched bool) {
	t.Helper()
	n, entries, id := c.from, c.former, c.GetVolumes()[0].GetOldId()
	if switched {
		n, entries, id = c.to, c.next, c.GetVolumes()[0].GetNewId()
	}
	if got := n.entries(t); got != entries || readID(n.dir("data")) != id {
		t.Errorf("the volume has %s and the ID %s, want %s and %s", got, readID(n.dir("data")), entries, id)
	}
	last, want := c.transfer, c.former
	switch {
	case switched:
		last = revertOf(t, c.transfer, 3)
	case c.GetKind() == revert:
		last, want = newTransfer(t, revert, 3, c.from, c.to, c.before, c.after), c.next
		last.Reverts = c.GetReverts()
	}
	if last != c.transfer {
		if last.finish(t); last.to.entries(t) != want {
			t.Errorf("a revert gives %s, want %s", last.to.entries(t), want)
		}
	}
	succeed(t, last.purge(t.Context()))
	for _, n := range c.nodes() {
		if left, _ := filepath.Glob(n.stashes("data") + "/*"); len(left) > 0 {
			t.Errorf("the purge has left %v", left)
		}
	}
}

// A container can change what is restored on its disk, but cannot redirect the writes.
func TestRestoreFollowsNoLinks(t *testing.T) {
	n, outside := withDisk(t), t.TempDir()
	tr := newTransfer(t, restore, 1, n, n, "old ", "backup ")
	err := n.FillVolumes(t.Context(), tr.VolumeTransfer, func(_ *skepv1.VolumeTransfer, dir string) error {
		succeed(t, os.Symlink(outside, filepath.Join(n.stashes("data"), tr.GetVolumes()[0].GetNewId()+partialSuffix, "data")))
		return os.Mkdir(filepath.Join(dir, "data", "_data"), 0o755)
	})
	if empty, _ := isEmpty(outside); err == nil || !empty {
		t.Errorf("the restore has followed a link: %v", err)
	}
}

func TestDiskWithDataIsNotOverwritten(t *testing.T) {
	to := withDisk(t)
	to.store(t, "data", "theirs")
	wantKind(t, "a restore", newTransfer(t, restore, 1, newNode(t), to, "old ", "backup ").fill(t.Context()), model.Exists)
}

func TestStashesAreNotData(t *testing.T) {
	from := withDisk(t)
	restoreOf(t, from, newNode(t)).finish(t)
	succeed(t, os.Mkdir(filepath.Join(from.data("data"), lostAndFound), 0o700))
	list, _, err := from.DescribeVolumes(t.Context(), []string{"data"})
	succeed(t, err)
	empty, err := from.VolumeEmpty(t.Context(), "data")
	if v := list[0]; err != nil || !empty || !v.GetOwnDisk() || v.GetBytes() != 0 || v.GetFreeBytes() == 0 || v.GetWrittenAt() != nil {
		t.Errorf("empty: %t, %v; %v", empty, err, v)
	}
}
