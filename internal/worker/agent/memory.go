package agent

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The OOM scores of tasks. The kernel kills the process with the largest sum of its score and
// its share of the memory, in thousandths. No score is negative, because not every host lets a daemon lower one.
const (
	// sparedScore is that of a protected task, and of one within its reservation. crun takes 0 for no score.
	sparedScore = 1
	// ordinaryScore is low enough that a spared process with most of the memory is still the victim.
	ordinaryScore = 300
)

const (
	// maxHolders bounds the services that are named for a node's shortage.
	maxHolders = 3
	// holdersValid is how long after a kill the use of memory still explains it.
	holdersValid = time.Minute
	// killExplainsExit is how long after the kill of one process the end of its container is attributed to that.
	killExplainsExit = 10 * time.Minute
	// killInterval is the least time between two reported kills with one cause in a task that keeps running.
	killInterval = time.Hour
)

// MemoryWatcher is implemented by engines whose containers have memory cgroups.
type MemoryWatcher interface {
	// LastOOMKill returns the last kill in a container's current or last run.
	LastOOMKill(ctx context.Context, containerID string) runtime.OOMKill
	// HeldMemory returns the bytes of memory that a container holds, without the cache of files.
	HeldMemory(containerID string) int64
	// ShiftOOMScore changes the OOM score of those processes of a container that have a given one.
	ShiftOOMScore(containerID string, from, to int)
}

// hasDefaultScore reports whether Skep chooses the OOM score of a task.
func hasDefaultScore(task *api.Task) bool {
	return task.GetSpec().GetContainer().GetOomScoreAdj() == 0 && optionsOf(task).OOMScoreAdj == nil
}

func reservedMemory(task *api.Task) int64 {
	return task.GetSpec().GetResources().GetReservations().GetMemoryBytes()
}

// initialScore returns the OOM score with which a task starts, unless it has the label for one.
func initialScore(task *api.Task) int {
	switch {
	case !hasDefaultScore(task):
		return int(task.GetSpec().GetContainer().GetOomScoreAdj())
	case workload.IsProtectedTask(task) || reservedMemory(task) > 0:
		return sparedScore
	}
	return ordinaryScore
}

// followReservation spares a running task only while it is within its reservation.
func (m *managed) followReservation(task *api.Task, containerID string) {
	engine, ok := m.w.cfg.Engine.(MemoryWatcher)
	if !ok || reservedMemory(task) == 0 || workload.IsProtectedTask(task) || !hasDefaultScore(task) {
		return
	}
	isWithin := engine.HeldMemory(containerID) <= reservedMemory(task)
	switch wasWithin := m.withinReservation.Swap(isWithin); {
	case !isWithin: // each time, because an exec starts with the initial score
		engine.ShiftOOMScore(containerID, sparedScore, ordinaryScore)
	case !wasWithin:
		engine.ShiftOOMScore(containerID, ordinaryScore, sparedScore)
	}
}

// lastOOMKill returns the last kill in a container, if the engine knows it.
func (w *worker) lastOOMKill(ctx context.Context, containerID string) runtime.OOMKill {
	if engine, ok := w.cfg.Engine.(MemoryWatcher); ok {
		return engine.LastOOMKill(ctx, containerID)
	}
	return runtime.OOMKill{}
}

// explainOOM completes the exit of a container that has lost a process for lack of memory.
func (w *worker) explainOOM(ctx context.Context, x *lifecycle.Exit, task *api.Task, c *container.InspectResponse) {
	kill := w.lastOOMKill(ctx, c.ID)
	finished, _ := time.Parse(time.RFC3339Nano, c.State.FinishedAt) // zero if unknown
	if !kill.At.IsZero() && finished.Sub(kill.At) > killExplainsExit {
		x.OOMKilled = false
		return
	}
	x.NodeOutOfMemory, x.MemoryHolders = kill.OfNode, w.memoryHolders(task, kill)
}

// oomFault returns the fault of a running task that has lost a process for lack of memory, or nil.
func (w *worker) oomFault(ctx context.Context, task *api.Task, c *container.InspectResponse) *skepv1.TaskFault {
	kill := w.lastOOMKill(ctx, c.ID)
	if !c.State.OOMKilled && kill.At.IsZero() || c.HostConfig == nil {
		return nil
	}
	f := &skepv1.TaskFault{
		TaskId: task.GetId(), Kind: skepv1.TaskFault_KIND_OUT_OF_MEMORY, Detail: lifecycle.OutOfMemory(c.HostConfig.Memory, kill.OfNode),
		MemoryHolders: w.memoryHolders(task, kill), NodeOutOfMemory: kill.OfNode || c.HostConfig.Memory <= 0,
	}
	if !kill.At.IsZero() {
		f.Since = stamp(kill.At)
	}
	return f
}

// isAnotherKill reports whether a fault is a kill that is reported in place of a known one.
func isAnotherKill(known, now *skepv1.TaskFault) bool {
	return now.GetKind() == skepv1.TaskFault_KIND_OUT_OF_MEMORY && now.GetSince() != nil &&
		(now.GetDetail() != known.GetDetail() || now.GetSince().AsTime().Sub(known.GetSince().AsTime()) >= killInterval)
}

// memoryHolders returns the services that hold the most memory, if the node has just run out of it. It omits those with
// less than a tenth of the largest.
func (w *worker) memoryHolders(victim *api.Task, kill runtime.OOMKill) (list []*skepv1.MemoryHolder) {
	engine, ok := w.cfg.Engine.(MemoryWatcher)
	if !ok || !kill.OfNode || time.Since(kill.At) > holdersValid {
		return nil
	}
	w.mu.Lock()
	all := slices.Collect(maps.Values(w.tasks))
	w.mu.Unlock()
	held := map[string]int64{victim.GetServiceId(): kill.Held}
	for _, m := range all {
		task, _ := m.current()
		if id := task.GetStatus().GetContainer().GetContainerId(); id != "" && task.GetId() != victim.GetId() {
			held[task.GetServiceId()] += engine.HeldMemory(id)
		}
	}
	ids := slices.SortedFunc(maps.Keys(held), func(a, b string) int { return cmp.Or(cmp.Compare(held[b], held[a]), cmp.Compare(a, b)) })
	for _, id := range ids[:min(len(ids), maxHolders)] {
		if held[id] > held[ids[0]]/10 {
			list = append(list, &skepv1.MemoryHolder{ServiceId: id, Bytes: held[id]})
		}
	}
	return list
}
