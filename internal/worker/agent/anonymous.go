package agent

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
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
	// strayBytes is how much a task may write to its own layer before that looks like data.
	strayBytes = 1e6
)

// anonymousVolumes knows where the tasks that are starting or running may write outside the volumes that their users
// have named: their anonymous and implicit volumes, and the own layers of those with named ones.
type anonymousVolumes struct {
	// added is signaled when a task is added. The leader must learn of it before the task writes.
	added chan struct{}

	mu    sync.Mutex
	tasks map[string]*anonymousTask // by ID
}

type anonymousTask struct {
	// names are those of the volumes. The ID of the container stands for its own layer.
	names []string
	// named has the names of its other writable volumes, by the paths of their mounts.
	named map[string]string
	// measured has an entry for each name. It is replaced, never modified.
	measured []*skepv1.AnonymousVolume
	due      time.Time
}

// add records those places of a task's container, if it has any.
func (a *anonymousVolumes) add(taskID string, c *container.InspectResponse) {
	t := &anonymousTask{named: map[string]string{}}
	place := func(name, path string, kept bool) {
		t.names, t.measured = append(t.names, name), append(t.measured, &skepv1.AnonymousVolume{TaskId: taskID, Path: path, Kept: kept})
	}
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume || !m.RW {
			continue
		}
		switch i := slices.IndexFunc(c.HostConfig.Mounts, func(asked mount.Mount) bool { return asked.Source == m.Name }); {
		case i < 0 && docker.IsContainerID(m.Name):
			place(m.Name, m.Destination, false)
		case i >= 0 && isImplicit(c.HostConfig.Mounts[i]):
			place(m.Name, m.Destination, true)
		default:
			t.named[m.Destination] = m.Name
		}
	}
	if len(t.named) > 0 {
		place(c.ID, anonymous.Layer, false)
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

func isImplicit(m mount.Mount) bool {
	return m.VolumeOptions != nil && m.VolumeOptions.Labels[volumespec.ImplicitLabel] != ""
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
				w.measureTask(ctx, id, false)
			}
		}
	}
}

// measureAnonymous measures the anonymous volumes of tasks now.
func (w *worker) measureAnonymous(ctx context.Context, taskIDs []string) []*skepv1.AnonymousVolume {
	var group sync.WaitGroup
	for _, id := range taskIDs {
		group.Go(func() { w.measureTask(ctx, id, true) })
	}
	group.Wait()
	return w.anonymous.list(func(id string) bool { return slices.Contains(taskIDs, id) })
}

// measureTask measures a task's volumes concurrently, so that a large one does not use up the time of the others.
// Only plans need its implicit volumes.
func (w *worker) measureTask(ctx context.Context, id string, withImplicit bool) {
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
	empty := w.withoutFiles(ctx, t.named)
	var group sync.WaitGroup
	for i, last := range measured {
		if last.GetKept() && !withImplicit {
			continue
		}
		group.Go(func() {
			var written runtime.Written
			var err error
			if last.GetPath() == anonymous.Layer {
				written, err = w.strayFiles(ctx, t.names[i], len(empty), len(t.named))
			} else {
				written, err = w.cfg.Engine.WrittenFiles(ctx, t.names[i])
			}
			if err != nil && (!errors.Is(err, context.DeadlineExceeded) || written.Files < last.GetFiles()) {
				return
			}
			measured[i] = &skepv1.AnonymousVolume{
				TaskId: id, Path: last.GetPath(), Kept: last.GetKept(), Files: written.Files, Bytes: written.Bytes, Partial: err != nil,
				Example: strings.ToValidUTF8(written.Database, "?"),
			}
			if written.Files > 0 {
				measured[i].EmptyVolumes = empty
			}
		})
	}
	group.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	t.measured, t.due = measured, time.Now().Add(measurePause*time.Since(began))
}

// strayFiles returns the files in a container's own layer if they look like the data that its empty volumes lack: a
// database, or more than strayBytes while all of them are empty. In the latter case the largest file stands for the
// database.
func (w *worker) strayFiles(ctx context.Context, containerID string, empty, volumes int) (runtime.Written, error) {
	engine, ok := w.cfg.Engine.(runtime.LayerMeasurer)
	if !ok || empty == 0 {
		return runtime.Written{}, nil
	}
	written, err := engine.WrittenToLayer(ctx, containerID)
	switch {
	case written.Database != "":
	case written.Bytes > strayBytes && empty == volumes:
		written.Database = written.Largest
	default:
		return runtime.Written{}, err
	}
	return written, err
}

// withoutFiles returns the paths of those volumes that have at most directories, such as the mount point of another.
func (w *worker) withoutFiles(ctx context.Context, byPath map[string]string) (paths []string) {
	engine, ok := w.cfg.Engine.(runtime.VolumeFiles)
	if !ok {
		return nil
	}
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
