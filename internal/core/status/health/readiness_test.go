package health_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestUnreadyTask(t *testing.T) {
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, running)
	w.want(100, health.Healthy)
	w.set(100, id, running, running, "not ready: GET /ready returns status 503")
	r := w.want(101, health.Down, "tasks-not-ready: service web runs 0 of 1 tasks: not ready: GET /ready returns status 503")
	if since := r.GetDetails()[0].GetSince().AsTime(); !since.Equal(at(100)) {
		t.Errorf("the problem began at %s", since)
	}
	w.set(110, id, running, starting, "")
	w.set(110, id, running, running, "")
	w.want(111, health.Healthy)
}

// The inactive task of a blue/green release has not served since the switch, so an outage does not date from then.
func TestOutageBesideInactiveTask(t *testing.T) {
	w := newWorld(t, nil)
	old, serving := w.add(0, 1, "n1", running, running), w.add(100, 1, "n2", running, running)
	w.put(110, workload.WithTaskLabel(w.state.Task(old), workload.InactiveLabel, "true"))
	w.set(200, serving, shutdown, api.TaskState_FAILED, "task: non-zero exit (1)")
	w.add(200, 1, "n2", api.TaskState_READY, api.TaskState_READY)
	w.wantSince(w.want(202, health.Down, "tasks-missing: service web"), 200)
}
