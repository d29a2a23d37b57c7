package restic

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// This file notices a command that makes no progress. Older versions of restic wait for a silent server forever.

const (
	// stallTimeout is the default of Repository.StallTimeout.
	stallTimeout = 30 * time.Minute
	// minProgress is how many bytes a command must read and write within that time. Refreshing its lock takes fewer.
	minProgress = 1 << 20
	// progressChecks is how often they are counted within that time.
	progressChecks = 30
)

// stalled returns the reason for ending a command that has made no progress.
func (c command) stalled(timeout time.Duration) error {
	if c.stdin != nil {
		return fmt.Errorf("no progress for %s: check the source of the data, such as a dump command, and the target", timeout)
	}
	return fmt.Errorf("no progress for %s: check the target and the network", timeout)
}

// stalls returns true when a process has made no progress for the timeout, and false when ctx ends. It returns false at
// once if the timeout is 0, or if the kernel does not count I/O.
func stalls(ctx context.Context, pid int, timeout time.Duration) bool {
	if _, err := os.Stat("/proc/self/io"); err != nil || timeout == 0 {
		return false
	}
	ticker := time.NewTicker(timeout / progressChecks)
	defer ticker.Stop()
	var last int64
	for idle := 0; idle < progressChecks; idle++ {
		select {
		case <-ctx.Done():
			return false
		case <-ticker.C:
		}
		if now := transferred(strconv.Itoa(pid)); now-last >= minProgress {
			last, idle = now, -1
		}
	}
	return true
}

// transferred returns how many bytes a process and its descendants have read and written. restic may be a wrapper's
// child.
func transferred(pid string) (sum int64) {
	var read, written int64
	counters, _ := os.ReadFile(filepath.Join("/proc", pid, "io")) // a process that has ended makes no progress
	_, _ = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read, &written)
	lists, _ := filepath.Glob(filepath.Join("/proc", pid, "task", "*", "children")) // the pattern is valid
	for _, list := range lists {
		children, _ := os.ReadFile(list) // the thread may have ended
		for child := range strings.FieldsSeq(string(children)) {
			sum += transferred(child)
		}
	}
	return sum + read + written
}
