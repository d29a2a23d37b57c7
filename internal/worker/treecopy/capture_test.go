package treecopy_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// A capture opens only what it takes for changed. Each case changes a tree that the sender has taken for settled.
func TestCaptureOfSettledFiles(t *testing.T) {
	slow.Skip(t)
	need(t, "setfattr")
	const tree = `
		mkdir -p a/sub b/sub c; echo 1 >a/sub/f; echo 2 >b/sub/f; echo 3 >a-b; echo 4 >c/first; ln c/first z; ln -s a link
		head -c 8192 /dev/zero >mapped; touch -d 2020-01-01 a/sub/f b/sub/f`
	changes := []string{
		"true", // only the write through mmap
		"echo 9 | dd of=a/sub/f conv=notrunc status=none; touch -d 2020-01-01 a/sub/f",
		"mv a t; mv b a; mv t b",
		"mv a/sub b/sub/sub",
		"rm -r a/sub; echo x >a/sub",
		"rm a-b; mkdir -p a-b/new; echo x >a-b/new/f",
		"rm b/sub/f; ln -sfn b link",
		"chmod 600 a/sub/f; setfattr -n user.note -v x b/sub",
		"echo more >>z",
		"ln b/sub/f 0; ln z a/second",
		"mv c zz",          // the other name of a file becomes its first, without a new change time
		`mv c "$OUTSIDE"/`, // and here its only one
	}
	var sources []string
	for range changes {
		sources = append(sources, t.TempDir())
		shell(t, sources[len(sources)-1], tree)
	}
	time.Sleep(treecopy.SettleTime + 100*time.Millisecond)
	for i, change := range changes {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			from, to := sources[i], t.TempDir()
			f, err := os.OpenFile(filepath.Join(from, "mapped"), os.O_RDWR, 0)
			must(t, err)
			page, err := unix.Mmap(int(f.Fd()), 0, 8192, unix.PROT_WRITE, unix.MAP_SHARED)
			must(t, errors.Join(err, f.Close()))
			defer func() { must(t, unix.Munmap(page)) }()
			s := connect(t, from, to)
			s.round(t)
			if busy := s.sender.BusyFiles(); len(busy) > 0 {
				t.Fatalf("some files have not settled: %v", busy)
			}
			page[0]++
			t.Log(change)
			shell(t, from, "OUTSIDE="+t.TempDir()+"; "+change)
			must(t, s.sender.Capture(t.Context(), t.TempDir(), 0))
			s.round(t)
			same(t, from, to)
		})
	}
}
