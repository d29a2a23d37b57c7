package health_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/core/health"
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
