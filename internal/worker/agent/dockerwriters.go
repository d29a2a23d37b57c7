package agent

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/worker/hostfs"
)

// dockerWritersEvery is the time between two searches for the containers of Docker Engine.
const dockerWritersEvery = 10 * time.Second

// dockerWriters knows which containers of Docker Engine can write to the data of this node's imported services.
type dockerWriters struct {
	mu        sync.Mutex
	byPath    map[string][]string
	searching bool
	searched  time.Time
}

// importedData returns the paths of the host that a task of an imported service writes to.
func importedData(task *api.Task) []string {
	if task.GetServiceAnnotations().GetLabels()[adoptedspec.Label] == "" {
		return nil
	}
	_, written := importpin.Paths(task.GetSpec())
	return written
}

// faults returns what the last search has found for some running tasks, and begins the next one if it is due. One runs
// at a time, in the background, because a network file system may not respond.
func (d *dockerWriters) faults(docker hostfs.Docker, tasks []*api.Task) (found []*skepv1.TaskFault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var all []string
	for _, task := range tasks {
		var shared, containers []string
		for _, path := range importedData(task) {
			all = append(all, path)
			if len(d.byPath[path]) > 0 {
				shared, containers = append(shared, path), append(containers, d.byPath[path]...)
			}
		}
		if slices.Sort(containers); len(shared) > 0 {
			found = append(found, &skepv1.TaskFault{
				TaskId: task.GetId(), Kind: skepv1.TaskFault_KIND_DOCKER_WRITER, DockerContainers: slices.Compact(containers),
				Detail: "a running container of Docker Engine can also write to " + strings.Join(shared, ", "),
			})
		}
	}
	if len(all) == 0 {
		d.byPath = nil
	} else if !d.searching && time.Since(d.searched) >= dockerWritersEvery {
		d.searching = true
		go d.search(docker, all) // not awaited, as its system calls cannot be canceled
	}
	return found
}

func (d *dockerWriters) search(docker hostfs.Docker, paths []string) {
	byPath := docker.Writers(paths)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byPath, d.searching, d.searched = byPath, false, time.Now()
}
