package containerd

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/oom"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// On cgroup v1, the kernel kills a process within oomPolls intervals of oomPoll after its notification.
const oomPolls, oomPoll = 40, 25 * time.Millisecond

// handleOOM handles an out-of-memory event. On cgroup v1, all cgroups below the one that is out of memory get the event,
// before a victim is chosen. Only the kernel's count shows which container has lost a process.
func (e *Engine) handleOOM(ctx context.Context, c *record) {
	if !cgroupV1() {
		if !e.countOOMKills(ctx, c) && !e.view(c).OOMKilled { // its cgroup is gone
			e.markOOM(ctx, c, runtime.OOMKill{At: time.Now().UTC()}, oom.Counts{})
		}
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

// countOOMKills marks a container if it has lost a process since the last call, and reports whether it has.
func (e *Engine) countOOMKills(ctx context.Context, c *record) bool {
	c.counting.Lock()
	defer c.counting.Unlock()
	s, cgroup := e.view(c), e.memoryCgroup(c)
	counts := cgroup.Counts()
	if counts.Kills <= s.OOMCounts.Kills {
		return false
	}
	// The victim's memory may be free already. It was at most the cgroup's peak, and at most what the node has gained.
	held := cgroup.Held()
	most := held + oom.Available()
	e.markOOM(ctx, c, runtime.OOMKill{
		At: time.Now().UTC(), OfNode: !cgroup.ReachedLimit(s.Host.Memory, s.OOMCounts), Held: min(cmp.Or(cgroup.Peak(), most), most),
	}, counts)
	return true
}

func (e *Engine) markOOM(ctx context.Context, c *record, kill runtime.OOMKill, counts oom.Counts) {
	if err := e.change(c, func(s *saved) { s.OOMKilled, s.LastOOMKill, s.OOMCounts = true, kill, counts }); err != nil {
		e.log.LogAttrs(ctx, slog.LevelError, "out-of-memory mark was not saved", slog.Any("error", err))
	}
	e.emit(c, events.ActionOOM)
}

func (e *Engine) memoryCgroup(c *record) oom.Cgroup {
	path := ocispec.CgroupPath(&ocispec.Container{ID: c.id, Host: e.view(c).Host}, &ocispec.Machine{CgroupParent: e.cfg.CgroupParent})
	if cgroupV1() {
		return oom.Cgroup{Dir: filepath.Join("/sys/fs/cgroup/memory", path), V1: true}
	}
	return oom.Cgroup{Dir: filepath.Join("/sys/fs/cgroup", path)}
}

// LastOOMKill returns the last kill in a container's current or last run.
func (e *Engine) LastOOMKill(ctx context.Context, containerID string) runtime.OOMKill {
	c, err := e.find(containerID)
	if err != nil {
		return runtime.OOMKill{}
	}
	if cgroupV1() && isRunning(e.view(c)) { // it has no event for a shortage of the whole host
		e.countOOMKills(ctx, c)
	}
	return e.view(c).LastOOMKill
}

// HeldMemory returns the bytes of memory that a container holds, without the cache of files.
func (e *Engine) HeldMemory(containerID string) int64 {
	c, err := e.find(containerID)
	if err != nil {
		return 0
	}
	return e.memoryCgroup(c).Held()
}

// ShiftOOMScore changes the OOM score of those processes of a container that have a given one, if the kernel permits.
func (e *Engine) ShiftOOMScore(containerID string, from, to int) {
	if c, err := e.find(containerID); err == nil {
		e.memoryCgroup(c).ShiftScores(from, to)
	}
}
