package agent

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/worker/hostfs"
)

// examineTimeout is how long a claim or a report waits for a file system. One that does not respond counts as local, so
// that its service waits for this node.
const examineTimeout = time.Second

// localPaths knows which sources of one task's bind mounts are on the node's own disks. They are examined once, in the
// background, because a network file system may not respond.
type localPaths struct {
	once sync.Once
	done chan struct{} // made by once, and closed when all are examined

	mu               sync.Mutex
	local, networked []string
}

// running yields the running tasks.
func (w *worker) running() iter.Seq2[*managed, *api.Task] {
	w.mu.Lock()
	all := slices.Collect(maps.Values(w.tasks))
	w.mu.Unlock()
	return func(yield func(*managed, *api.Task) bool) {
		for _, m := range all {
			if task, _ := m.current(); task.GetStatus().GetState() == api.TaskState_RUNNING && !yield(m, task) {
				return
			}
		}
	}
}

// localPaths returns the local sources of the running tasks, sorted.
func (w *worker) localPaths() (list []string) {
	for m, task := range w.running() {
		local, _ := m.local.get(task)
		list = append(list, local...)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// networkDirs returns the sources on network file systems, in the form of a claim, if they decide where a task may run.
func (l *localPaths) networkDirs(ctx context.Context, task *api.Task, deadline time.Time) (list []*skepv1.LocalVolume) {
	if !hostdirs.Writes(task.GetSpec()) || volumespec.Stays(task.GetServiceAnnotations()) {
		return nil
	}
	l.get(task)
	select {
	case <-l.done:
	case <-time.After(time.Until(deadline)):
	case <-ctx.Done():
	}
	_, networked := l.get(task)
	for _, path := range networked {
		list = append(list, &skepv1.LocalVolume{Name: path})
	}
	return list
}

// get returns what is known so far.
func (l *localPaths) get(task *api.Task) (local, networked []string) {
	l.once.Do(func() {
		l.done = make(chan struct{})
		var all sync.WaitGroup
		for _, b := range hostdirs.Binds(task.GetSpec()) {
			all.Go(func() { l.examine(b.Path) })
		}
		go func() { // not awaited, as their system calls cannot be canceled
			all.Wait()
			close(l.done)
		}()
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.local), slices.Clone(l.networked)
}

func (l *localPaths) examine(path string) {
	isLocal, isNetworked := hostfs.Local(path), hostfs.Networked(path)
	l.mu.Lock()
	defer l.mu.Unlock()
	if isLocal {
		l.local = append(l.local, path)
	}
	if isNetworked {
		l.networked = append(l.networked, path)
	}
}
