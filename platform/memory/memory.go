// Package memory gives back to the machine what a process needed only while it was busy: what is
// free in its heap, and pages of its program that only the start or a burst of work used. Go's
// runtime keeps the first for minutes, the kernel the second until something else needs the room.
//
// It owns no state. What was given back comes again by itself when it is used.
package memory

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// look is how often Spare looks, and how long a process has to do little before it counts as idle.
	look = 10 * time.Second
	// little is how many bytes an idle process allocates in that time at most; a large heap, whose
	// collection costs more, may allocate this part of itself.
	little, littlePart = 1 << 20, 32
	// work is how many times as much is worth a collection.
	work = 3
)

// Spare gives memory back whenever the process has become idle after work, and keeps as much garbage as suits the
// size of its heap, until ctx ends.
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

// giveBack collects garbage, and returns what is free then.
func giveBack() {
	debug.FreeOSMemory()
	_ = dropProgram() // pages that stay cost nothing but room
}

// heap is a look at the heap, in bytes: all that was ever allocated, and what the last collection left.
type heap struct{ allocated, live uint64 }

func read() heap {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(s)
	return heap{allocated: s[0].Value.Uint64(), live: s[1].Value.Uint64()}
}

// habits is how much a process had allocated when one last looked, and when memory was last given back.
type habits struct{ looked, gave uint64 }

// idleAfterWork takes a look, and reports whether it is time to give memory back.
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

// dropProgram lets go of the pages of the program's file. They stay in the machine's cache of
// files until it needs the room, and are found there when the program comes by again.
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
			return fmt.Errorf("give pages back: %w", errno)
		}
	}
	return nil
}

// space is a part of a process's memory.
type space struct{ from, to uintptr }

// unchanged returns where a program's file is mapped read-only and, by smaps, each page is as in the
// file: others would lose what a linker or a debugger wrote to them.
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
