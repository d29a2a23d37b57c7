package agent

import (
	"maps"
	"slices"
	"sync"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/worker/hostfs"
)

// localPaths knows which sources of one task's bind mounts are on the node's own disks.
type localPaths struct {
	once sync.Once

	mu    sync.Mutex
	paths []string
}

// localPaths returns the local sources of the running tasks, sorted. Each task's are examined once, in the background,
// because a network file system may not respond.
func (w *worker) localPaths() (list []string) {
	w.mu.Lock()
	all := slices.Collect(maps.Values(w.tasks))
	w.mu.Unlock()
	for _, m := range all {
		if task, _ := m.current(); task.GetStatus().GetState() == api.TaskState_RUNNING {
			list = append(list, m.local.get(task)...)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

func (l *localPaths) get(task *api.Task) []string {
	l.once.Do(func() {
		for _, b := range hostdirs.Binds(task.GetSpec()) {
			go l.examine(b.Path) // not awaited, as its system calls cannot be canceled
		}
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.paths)
}

func (l *localPaths) examine(path string) {
	if hostfs.Local(path) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.paths = append(l.paths, path)
	}
}
