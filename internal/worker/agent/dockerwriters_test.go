package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/worker/hostfs"
)

func TestDockerWriters(t *testing.T) {
	docker := hostfs.Docker{Root: t.TempDir(), DataRoot: "/var/lib/skep"}
	shim, bundle := filepath.Join(docker.Root, "proc/7"), filepath.Join(docker.Root, "moby/0123456789abcdef")
	if err := errors.Join(os.MkdirAll(shim, 0o755), os.MkdirAll(bundle, 0o755), os.Symlink(bundle, shim+"/cwd"),
		os.WriteFile(shim+"/comm", []byte("containerd-shim\n"), 0o600),
		os.WriteFile(bundle+"/config.json", []byte(`{"mounts": [{"type": "bind", "source": "/srv/pg"}]}`), 0o600)); err != nil {
		t.Fatal(err)
	}
	task := func(id, importedTo string, readOnly bool) *api.Task {
		c := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_BIND, Source: "/srv/pg", Readonly: readOnly}}}
		return &api.Task{
			Id: id, ServiceAnnotations: &api.Annotations{Labels: map[string]string{adoptedspec.Label: importedTo}},
			Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}},
		}
	}
	synctest.Test(t, func(t *testing.T) {
		var d dockerWriters
		tasks := []*api.Task{task("not imported", "", false), task("reader", "n1", true)}
		next := func() []*skepv1.TaskFault {
			time.Sleep(dockerWritersEvery)
			d.faults(docker, tasks)
			synctest.Wait()
			return d.faults(docker, tasks)
		}
		if got := next(); len(got) > 0 || !d.searched.IsZero() {
			t.Fatalf("without an imported writer: %v, searched at %v", got, d.searched)
		}
		tasks = append(tasks, task("writer", "n1", false))
		got := next()
		if len(got) != 1 || got[0].GetTaskId() != "writer" || !slices.Equal(got[0].GetDockerContainers(), []string{"0123456789ab"}) {
			t.Fatalf("while the container runs: %v", got)
		}
		if err := os.RemoveAll(shim); err != nil {
			t.Fatal(err)
		}
		if got := next(); len(got) > 0 {
			t.Fatalf("after the container has stopped: %v", got)
		}
	})
}
