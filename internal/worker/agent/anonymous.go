package agent

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

const (
	// measureEvery is how often anonymous volumes are measured for the node's report. A task's next turn is also at
	// least measurePause times as far away as its last one took.
	measureEvery = 15 * time.Second
	measurePause = 500
	// measureTime bounds one measurement. A deployment may be waiting for it.
	measureTime = time.Second
)

// anonymousVolumes knows the writable anonymous volumes of the tasks that are starting or running.
type anonymousVolumes struct {
	// added is signaled when a task is added. The leader must learn of it before the task writes.
	added chan struct{}

	mu    sync.Mutex
	tasks map[string]*anonymousTask // by ID
}

type anonymousTask struct {
	names []string
	// named has the names of its writable named volumes, by the paths of their mounts.
	named map[string]string
	// measured has an entry for each name. It is replaced, never modified.
	measured []*skepv1.AnonymousVolume
	due      time.Time
}

// add records the anonymous volumes of a task's container, if it has any.
func (a *anonymousVolumes) add(taskID string, c *container.InspectResponse) {
	t := &anonymousTask{named: map[string]string{}}
	for _, m := range c.Mounts {
		named := func(asked mount.Mount) bool { return asked.Source == m.Name }
		if m.Type == mount.TypeVolume && m.RW && docker.IsContainerID(m.Name) && !slices.ContainsFunc(c.HostConfig.Mounts, named) {
			t.names, t.measured = append(t.names, m.Name), append(t.measured, &skepv1.AnonymousVolume{TaskId: taskID, Path: m.Destination})
		} else if m.Type == mount.TypeVolume && m.RW {
			t.named[m.Destination] = m.Name
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if known := a.tasks[taskID]; len(t.names) == 0 || known != nil && slices.Equal(known.names, t.names) {
		return
	}
	a.tasks[taskID] = t
	select {
	case a.added <- struct{}{}:
	default: // already signaled
	}
}

// list returns the last measurements of the tasks for which keep is true, by task ID.
func (a *anonymousVolumes) list(keep func(taskID string) bool) []*skepv1.AnonymousVolume {
	a.mu.Lock()
	defer a.mu.Unlock()
	var list []*skepv1.AnonymousVolume
	for _, id := range slices.Sorted(maps.Keys(a.tasks)) {
		if keep(id) {
			list = append(list, a.tasks[id].measured...)
		}
	}
	return list
}

// watchAnonymous measures the anonymous volumes and forgets those of ended tasks, until ctx ends.
func (w *worker) watchAnonymous(ctx context.Context) {
	tick, a := time.NewTicker(measureEvery), &w.anonymous
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		a.mu.Lock()
		due := map[string]time.Time{}
		for id, t := range a.tasks {
			due[id] = t.due
		}
		a.mu.Unlock()
		for id, at := range due {
			if task := w.task(id); task == nil || model.Terminal(task.GetStatus().GetState()) {
				a.mu.Lock()
				delete(a.tasks, id)
				a.mu.Unlock()
			} else if !time.Now().Before(at) {
				w.measureTask(ctx, id)
			}
		}
	}
}

// measureAnonymous measures the anonymous volumes of tasks now.
func (w *worker) measureAnonymous(ctx context.Context, taskIDs []string) []*skepv1.AnonymousVolume {
	var group sync.WaitGroup
	for _, id := range taskIDs {
		group.Go(func() { w.measureTask(ctx, id) })
	}
	group.Wait()
	return w.anonymous.list(func(id string) bool { return slices.Contains(taskIDs, id) })
}

// measureTask measures a task's volumes concurrently, so that a large one does not use up the time of the others.
func (w *worker) measureTask(ctx context.Context, id string) {
	a, began := &w.anonymous, time.Now()
	a.mu.Lock()
	t := a.tasks[id]
	if t == nil {
		a.mu.Unlock()
		return
	}
	measured := slices.Clone(t.measured)
	a.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, measureTime)
	defer cancel()
	var group sync.WaitGroup
	for i, name := range t.names {
		group.Go(func() {
			files, bytes, err := w.cfg.Engine.WrittenFiles(ctx, name)
			if err == nil || errors.Is(err, context.DeadlineExceeded) && files >= measured[i].GetFiles() {
				measured[i] = &skepv1.AnonymousVolume{
					TaskId: id, Path: measured[i].GetPath(), Files: files, Bytes: bytes, Partial: err != nil,
				}
			}
		})
	}
	group.Wait()
	for i, v := range measured {
		if v.GetFiles() > 0 {
			measured[i] = proto.CloneOf(v)
			measured[i].EmptyVolumes = w.withoutFiles(context.WithoutCancel(ctx), t.named)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	t.measured, t.due = measured, time.Now().Add(measurePause*time.Since(began))
}

// withoutFiles returns the paths of those volumes that have at most directories, such as the mount point of another.
func (w *worker) withoutFiles(ctx context.Context, byPath map[string]string) (paths []string) {
	engine, ok := w.cfg.Engine.(runtime.VolumeFiles)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, measureTime)
	defer cancel()
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		dir, err := engine.VolumeDir(ctx, byPath[path], "")
		if err != nil { // it has a driver
			continue
		}
		err = safepath.Walk(ctx, filepath.Join(dir, byPath[path], "_data"), func(e *safepath.Entry) error {
			if e.Is(unix.S_IFDIR) {
				return nil
			}
			return fs.ErrExist
		})
		if err == nil {
			paths = append(paths, path)
		}
	}
	return paths
}
