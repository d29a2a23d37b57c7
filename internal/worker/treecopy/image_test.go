package treecopy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// disk mounts a new ext4 file system at a directory.
func disk(t *testing.T, at string) {
	t.Helper()
	shell(t, t.TempDir(), "truncate -s 32M disk; mkfs.ext4 -q disk; mkdir -p "+at+"; mount -o loop disk "+at)
	t.Cleanup(func() { must(t, unix.Unmount(at, unix.MNT_DETACH)) })
}

func noStaging() error { return nil }

func newImage(t *testing.T, since treecopy.Checkpoint, in string, tree treecopy.Tree) *treecopy.Image {
	t.Helper()
	image, err := since.NewImage(in, treecopy.Size{Entries: 100, Bytes: 1 << 20}, []treecopy.Tree{tree})
	must(t, err)
	return image
}

func capture(t *testing.T, since treecopy.Checkpoint, in string, tree treecopy.Tree) *treecopy.Image {
	t.Helper()
	image := newImage(t, since, in, tree)
	must(t, image.Capture(t.Context()))
	return image
}

// TestPreparedImage changes files between their first copy and the image. One keeps its size and modification time.
func TestPreparedImage(t *testing.T) {
	slow.Skip(t)
	need(t, "mkfs.ext4")
	t.Parallel()
	root, in, want, seen := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	disk(t, root)
	dir := filepath.Join(root, "data")
	shell(t, root, "mkdir data; cd data; for f in quiet written gone moved; do echo $f >$f; done; ln quiet hard; touch -d 2001-01-01 written")
	time.Sleep(treecopy.SettleTime + 50*time.Millisecond)
	shell(t, dir, "echo 1 >busy")
	image := newImage(t, treecopy.Checkpoint{}, in, treecopy.Tree{Root: dir})
	_, err := image.Prepare(t.Context())
	must(t, err)
	shell(t, in, "grep -q quiet *")
	shell(t, dir, "echo 2 >busy; echo WRITTEN 1<>written; touch -d 2001-01-01 written; rm gone; mv moved there")
	shell(t, dir, "rsync -aHAX --modify-window=-1 ./ "+want)
	must(t, image.Capture(t.Context()))
	shell(t, dir, "for f in *; do echo later >>$f; done")
	must(t, image.Read(t.Context(), noStaging, func() { shell(t, "/", "rsync -aHAX --modify-window=-1 "+dir+"/ "+seen) }))
	same(t, want, seen)
}

func TestImage(t *testing.T) {
	slow.Skip(t)
	need(t, "mkfs.ext4", "setfattr")
	t.Parallel()
	root := t.TempDir()
	disk(t, root)
	// Each of these happens between the image and its reading.
	later := map[string]struct {
		script string
		valid  bool
	}{
		"renamed":  {"echo later >>db/log; rm db/new hard; echo x >db/newer; mv db moved", false},
		"changed":  {"echo later >>db/log; rm db/new hard; echo x >db/newer; chmod 700 .", true},
		"written":  {"echo later >>photos/a/one", false},
		"added":    {"touch photos/a/two", false},
		"removed":  {"rm db/old", false},
		"replaced": {"mv db was; ln -s was db", false},
	}
	for name := range later {
		shell(t, root, "mkdir "+name+"; cd "+name+`; mkdir -p photos/a db gone; echo 1 >photos/a/one; echo 1 >db/log; echo 1 >db/old
			ln -s /etc link; mkfifo fifo; ln db/old photos/old; chown 7:8 db; setfattr -n user.a -v b db/log`)
	}
	time.Sleep(treecopy.SettleTime + 50*time.Millisecond)
	for name, tt := range later {
		dir, want, in := filepath.Join(root, name), t.TempDir(), t.TempDir()
		checkpoint, err := treecopy.NewCheckpoint(dir)
		must(t, err)
		if !capture(t, checkpoint, t.TempDir(), treecopy.Tree{Root: dir}).Unchanged() {
			t.Fatal("an unchanged tree has changes")
		}
		shell(t, dir, "echo 2 >>db/log; echo 1 >db/new; chmod 4710 db/new; ln db/new hard; rmdir gone; rsync -aHAX --modify-window=-1 ./ "+want)
		image := capture(t, checkpoint, in, treecopy.Tree{Root: dir})
		shell(t, dir, tt.script)
		seen := t.TempDir()
		err = image.Read(t.Context(), noStaging, func() { shell(t, "/", "rsync -aHAX --modify-window=-1 "+dir+"/ "+seen) })
		if (err == nil) != tt.valid {
			t.Errorf("%s: %v", name, err)
		} else if tt.valid {
			same(t, want, seen)
		}
		must(t, os.RemoveAll(in))
		shell(t, dir, "test -s photos/a/one")
	}
}

func TestCheckpointCoversMountedDisks(t *testing.T) {
	need(t, "mkfs.ext4")
	t.Parallel()
	dir := t.TempDir()
	disk(t, filepath.Join(dir, "disk"))
	f, err := os.Create(filepath.Join(dir, "disk", "map"))
	must(t, err)
	defer func() { must(t, f.Close()) }()
	must(t, f.Truncate(4096))
	page, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(page)) }()
	var before, after unix.Stat_t
	page[0] = 1
	must(t, unix.Fstat(int(f.Fd()), &before))
	time.Sleep(1100 * time.Millisecond) // the resolution of the time on a small file system
	_, err = treecopy.NewCheckpoint(dir)
	must(t, err)
	page[0] = 2
	if must(t, unix.Fstat(int(f.Fd()), &after)); after.Ctim == before.Ctim {
		t.Error("a write through mmap after the checkpoint has not changed the file's time")
	}
}

// A program that reads a volume by path cannot be led out of it, but sees its links.
func TestReadFollowsNoLinks(t *testing.T) {
	need(t)
	host, dir := t.TempDir(), t.TempDir()
	shell(t, dir, "echo own >f; echo host >"+host+"/f; ln -s "+host+" link; mknod null c 1 3")
	var out []byte
	must(t, treecopy.Read([]string{dir}, func() error {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", "cat f link/f; cat null && echo opened; readlink link")
		cmd.Dir = dir
		var err error
		out, err = cmd.Output()
		return err
	}))
	if want := "own\n" + host + "\n"; string(out) != want {
		t.Errorf("read %q, want %q", out, want)
	}
	shell(t, dir, "cat link/f") // other programs are not affected
}
