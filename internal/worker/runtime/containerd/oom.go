package containerd

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// On cgroup v1, the kernel kills a process within oomPolls intervals of oomPoll after its notification.
const oomPolls, oomPoll = 40, 25 * time.Millisecond

// handleOOM handles an out-of-memory event. On cgroup v1, all cgroups below the one that is out of memory get the event,
// before a victim is chosen. Only the kernel's count shows which container has lost a process.
func (e *Engine) handleOOM(ctx context.Context, c *record) {
	if !cgroupV1() {
		e.markOOM(ctx, c)
		return
	}
	e.background(func(ctx context.Context) {
		for range oomPolls { // finishRun counts once more
			if e.countOOMKills(ctx, c) || backoff.Sleep(ctx, oomPoll) != nil {
				return
			}
		}
	})
}

// countOOMKills marks a container on cgroup v1 if it has lost a process since the last call, and reports whether it has.
func (e *Engine) countOOMKills(ctx context.Context, c *record) bool {
	cgroup := ocispec.CgroupPath(&ocispec.Container{ID: c.id, Host: e.view(c).Host}, &ocispec.Machine{CgroupParent: e.cfg.CgroupParent})
	kills := oomKills(filepath.Join("/sys/fs/cgroup/memory", cgroup))
	e.mu.Lock()
	more := kills > c.oomKills
	c.oomKills = max(kills, c.oomKills)
	e.mu.Unlock()
	if more {
		e.markOOM(ctx, c)
	}
	return more
}

// oomKills returns how many processes the kernel has killed in a memory cgroup of version 1 and those below it.
func oomKills(dir string) (kills int) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error { // a cgroup that is gone has none
		if err == nil && d.IsDir() {
			text, _ := os.ReadFile(filepath.Join(path, "memory.oom_control"))
			_, count, _ := strings.Cut(string(text), "\noom_kill ")
			n := 0
			_, _ = fmt.Sscan(count, &n)
			kills += n
		}
		return nil
	})
	return kills
}

func (e *Engine) markOOM(ctx context.Context, c *record) {
	if err := e.change(c, func(s *saved) { s.OOMKilled = true }); err != nil {
		e.log.LogAttrs(ctx, slog.LevelError, "out-of-memory mark was not saved", slog.Any("error", err))
	}
	e.emit(c, events.ActionOOM)
}
