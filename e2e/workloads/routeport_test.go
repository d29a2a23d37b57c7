package workloads

import (
	"testing"
	"time"
)

// TestChangeOfRoutePort releases a version that listens at another port, under requests of which none may be lost.
func TestChangeOfRoutePort(t *testing.T) {
	t.Parallel()
	s := newRoutedSwarm(t, 1, 1, "w1")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--label", "skep.closed=true", "closed")
	update := func(flags ...string) {
		t.Helper()
		s.Docker(t, "m1", append(append([]string{"service", "update", "--quiet"}, flags...), "web")...)
	}
	// The tasks are created with a wrong port in their labels, which they must not fall back to.
	s.CreateService(t, "m1", "web", []string{
		"--detach", "--network", "closed", "--replicas", "2", "--update-order", "start-first", "--label", "skep.https=web.test=1",
	}, "serve", ":8000")
	s.WantProblem(t, "m1", time.Minute, "runs 0 of 2 tasks", "does not listen at port 1, only at port 8000")
	update("--label-add", "skep.https=web.test=8000")
	s.wantCertificate(t, "web.test")
	s.load(t, "https://web.test/", 2, 20*time.Millisecond)
	update("--detach", "--label-add", "skep.https=web.test=9000", "--args", "serve :9000", "--constraint-add", "node.labels.ready==yes")
	time.Sleep(2 * time.Second)
	update("--constraint-rm", "node.labels.ready==yes", "--update-delay", "1s")
	update("--label-add", "skep.https=web.test", "--args", "serve :80")
	update("--label-add", "skep.https=web.test=8000", "--args", "serve :8000")
	update("--detach", "--args", "serve :9000") // without the label
	s.WantProblem(t, "m1", time.Minute, "the update cannot proceed", "does not listen at port 8000, only at port 9000")
	update("--label-add", "skep.https=web.test=9000")
	s.WantProblem(t, "m1", time.Minute)
}
