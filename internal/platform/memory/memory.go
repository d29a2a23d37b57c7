// Package memory returns memory to the OS once a process is idle: free heap, and pages of the executable that only
// startup or a burst of work touched. Otherwise the Go runtime retains the former for minutes, and the kernel the
// latter until there is memory pressure.
//
// The package has no state. Released pages are faulted back in on use.
package memory

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// look is Spare's sampling interval, and the period of low activity after which a process counts as idle.
	look = 10 * time.Second
	// An idle process allocates at most little bytes per interval, or 1/littlePart of its live heap if that is more,
	// because a large heap costs more to collect.
	little, littlePart = 1 << 20, 32
	// work is the multiple of that threshold that must be allocated before a collection is worthwhile.
	work = 3
)

// Spare releases memory whenever the process becomes idle after work, and adapts the GC target to the heap size. It
// runs until ctx is done.
func Spare(ctx context.Context) {
	Pace(ctx)
	tick := time.NewTicker(look)
	defer tick.Stop()
	var h habits
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if h.idleAfterWork(read()) {
				giveBack()
			}
		}
	}
}

// giveBack runs a garbage collection and returns unused memory to the OS.
func giveBack() {
	if read().live < leastGarbage {
		runtime.GC() // a sync.Pool keeps its buffers through one collection; for a large heap they are not worth another
	}
	debug.FreeOSMemory()
	_ = dropProgram() // best effort: failure only costs memory
}

// heap is a sample of heap statistics, in bytes: cumulative allocations, and the live heap after the last GC.
type heap struct{ allocated, live uint64 }

func read() heap {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(s)
	return heap{allocated: s[0].Value.Uint64(), live: s[1].Value.Uint64()}
}

// habits records the cumulative allocations at the last sample and at the last release of memory.
type habits struct{ looked, gave uint64 }

// idleAfterWork records a sample and reports whether memory should be released.
func (h *habits) idleAfterWork(now heap) bool {
	few := max(little, now.live/littlePart)
	idle := now.allocated-h.looked <= few
	h.looked = now.allocated
	if !idle || now.allocated-h.gave <= work*few {
		return false
	}
	h.gave = now.allocated
	return true
}

// dropProgram drops the executable's pages from the resident set. They remain in the page cache until evicted and
// are faulted back in on use.
func dropProgram() error {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return err
	}
	f, err := os.Open("/proc/self/smaps")
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	spaces, err := unchanged(f, program)
	if err != nil {
		return err
	}
	for _, s := range spaces {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, s.from, s.to-s.from, unix.MADV_DONTNEED); errno != 0 {
			return fmt.Errorf("release pages: %w", errno)
		}
	}
	return nil
}

// space is a range of virtual addresses.
type space struct{ from, to uintptr }

// unchanged returns the read-only mappings of program that, according to smaps, have no modified pages. Dropping
// other mappings would discard what a linker or debugger wrote to them.
func unchanged(smaps io.Reader, program string) ([]space, error) {
	var out []space
	var at space
	var fits bool
	lines := bufio.NewScanner(smaps)
	for lines.Scan() {
		line := lines.Text()
		if kb, ok := strings.CutPrefix(line, "Anonymous:"); ok {
			if fits && strings.TrimSpace(kb) == "0 kB" {
				out = append(out, at)
			}
			continue
		}
		var rights, offset, device, inode string
		if n, _ := fmt.Sscanf(line, "%x-%x %s %s %s %s", &at.from, &at.to, &rights, &offset, &device, &inode); n == 6 {
			fits = rights[1] == '-' && strings.HasSuffix(line, " "+program)
		}
	}
	return out, lines.Err()
}
