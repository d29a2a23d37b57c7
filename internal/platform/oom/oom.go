// Package oom reads the counters of the kernel's out-of-memory killer, and sets the scores by which it chooses its
// victims. It keeps no state. A counter that cannot be read is zero.
package oom

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// First is the score of a process that the kernel kills before others.
const First = 1000

// SetScore sets the score of a process. Lowering it may be refused.
func SetScore(pid, score int) error {
	return os.WriteFile(scorePath(pid), []byte(strconv.Itoa(score)), 0)
}

func scorePath(pid int) string { return fmt.Sprintf("/proc/%d/oom_score_adj", pid) }

// Watch is the number of processes that the kernel had killed on this host at some time.
type Watch int64

// NewWatch returns a Watch for a child process that is about to start.
func NewWatch() Watch { return Watch(field("/proc/vmstat", "oom_kill")) }

// Killed reports whether a process has ended with SIGKILL, and the kernel has killed one since the Watch was made. The
// kernel names its victims only in its log, so the caller must rule out its own signal. state may be nil.
func (w Watch) Killed(state *os.ProcessState) bool {
	if state == nil {
		return false
	}
	status, ok := state.Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && status.Signal() == syscall.SIGKILL && NewWatch() > w
}

// Available returns the bytes of memory that the host can provide without swapping.
func Available() int64 { return field("/proc/meminfo", "MemAvailable:") << 10 }

// field returns the number after a name, in a file that has one on each line.
func field(path, name string) (n int64) {
	text, _ := os.ReadFile(path) // see the package comment
	_, rest, _ := strings.Cut("\n"+string(text), "\n"+name+" ")
	_, _ = fmt.Sscan(rest, &n)
	return n
}

// number returns the number that a file holds.
func number(path string) (n int64) {
	text, _ := os.ReadFile(path) // see the package comment
	_, _ = fmt.Sscan(string(text), &n)
	return n
}
