package harness

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// MemoryLimit is a cgroup of version 1 or 2 in which the kernel kills a process that needs more memory than a limit.
type MemoryLimit struct {
	dir string
	// peakFile has the highest usage so far.
	peakFile string
}

// NewMemoryLimit creates the cgroup. Call it before the processes for it are started, so that it is removed after them.
func NewMemoryLimit(t *testing.T, bytes int) *MemoryLimit {
	t.Helper()
	root, limitFile, peakFile := "/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.max_usage_in_bytes"
	if _, err := os.Stat(root); err != nil {
		root, limitFile, peakFile = "/sys/fs/cgroup", "memory.max", "memory.peak"
	}
	dir, err := os.MkdirTemp(root, "skep-e2e-memory-") //nolint:usetesting // it is a cgroup
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	m := &MemoryLimit{dir: dir, peakFile: peakFile}
	m.write(t, limitFile, bytes)
	return m
}

// Add applies the limit to the memory that a process allocates from now on.
func (m *MemoryLimit) Add(t *testing.T, pid int) {
	t.Helper()
	m.write(t, "cgroup.procs", pid)
}

// Peak returns the highest usage so far in bytes, or 0 if the kernel does not record it.
func (m *MemoryLimit) Peak() int {
	text, _ := os.ReadFile(filepath.Join(m.dir, m.peakFile))
	peak, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return peak
}

func (m *MemoryLimit) write(t *testing.T, file string, value int) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(m.dir, file), []byte(strconv.Itoa(value)), 0o600); err != nil {
		t.Fatal(err)
	}
}
