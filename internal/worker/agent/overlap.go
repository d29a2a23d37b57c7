package agent

import (
	"context"
	"fmt"

	units "github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

// MemorySource returns the bytes of memory that a running task of this node uses, and those that the node has free. ok is
// false if either is unknown.
type MemorySource func(taskID string) (used, free int64, ok bool)

// holdUnsafeOverlap holds back a task that was to start first by default, if it cannot run beside the old one. It then
// returns only when ctx ends, as it does once the leader has removed the task to stop the old one first.
func (m *managed) holdUnsafeOverlap(ctx context.Context, task *api.Task, c *container.InspectResponse) error {
	if !workload.OverlapsByDefault(task) {
		return nil
	}
	text, why := m.w.overlapObstacle(task, c)
	if text == "" {
		return nil
	}
	now := m.status()
	s := newStatus(now, now.GetState(), m.w.cfg.Clock())
	reason.SetError(s, "the old task must stop first, because "+text, reason.New(why))
	m.record(s)
	<-ctx.Done()
	return ctx.Err()
}

// overlapObstacle describes what keeps a task from running beside the old one of its slot, or returns "".
func (w *worker) overlapObstacle(task *api.Task, c *container.InspectResponse) (string, reason.Code) {
	for _, m := range c.Mounts {
		if m.Type == mount.TypeVolume && m.RW { // the spec of such a task has none
			return "the new image has the VOLUME " + m.Destination, reason.VolumeForbidsOverlap
		}
	}
	if old := w.anonymous.list(func(id string) bool { return id == workload.StartsBeside(task) }); len(old) > 0 {
		return "its image has the VOLUME " + old[0].GetPath(), reason.VolumeForbidsOverlap
	}
	if w.cfg.Memory == nil {
		return "", 0
	}
	if used, free, ok := w.cfg.Memory(workload.StartsBeside(task)); ok && free < used {
		return fmt.Sprintf("it uses %s of memory, and the node has %s free", units.BytesSize(float64(used)), units.BytesSize(float64(free))),
			reason.NoMemoryToOverlap
	}
	return "", 0
}
