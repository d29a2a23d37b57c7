package agent

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// site is a task with a route and without published ports.
func site(route string) *api.Task {
	t := web(api.TaskState_RUNNING)
	t.Endpoint, t.ServiceAnnotations.Labels = nil, map[string]string{routes.Label: route}
	return t
}

// route tells the node at which port routers connect to t1.
func (e *listeningNetworks) route(port uint32) {
	e.says <- &skepv1.NetworkUpdate{Version: 2, Routed: &skepv1.RoutedPorts{Tasks: map[string]*skepv1.TaskPorts{"t1": {Ports: []uint32{port}}}}}
}

func TestTaskWaitsForItsRoute(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		r.assign(site("web.test")) // the leader has not sent its ports yet
		r.want("t1", api.TaskState_STARTING, 1, 1)
		e.route(80)
		time.Sleep(5 * time.Minute)
		r.want("t1", api.TaskState_STARTING, 1, 1)
		status := r.agent.worker.task("t1").GetStatus()
		if !strings.Contains(status.GetMessage(), "does not listen at port 80, or at any other") || status.GetErr() != "" {
			r.Errorf("the status is %v", status)
		}
		e.on.Store(true)
		r.settle()
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}

// A release changes the routes once for each of its tasks.
func TestOtherRoutesCauseNoLookAtATask(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		e.on.Store(true)
		e.route(80)
		r.assign(site("web.test"))
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		looksAfter := func(port uint32, updates int) int32 {
			before := e.asked.Load()
			for range updates {
				e.route(port)
				synctest.Wait()
			}
			return e.asked.Load() - before
		}
		looksAfter(80, 2) // an inspection may be due
		if looks := looksAfter(80, 20); looks != 0 {
			r.Errorf("the same port was checked %d more times", looks)
		}
		if looksAfter(8000, 1) == 0 {
			r.Error("a new port was not checked at once")
		}
	})
}

func TestTaskFailsWithoutItsRoutePort(t *testing.T) {
	for name, c := range map[string]struct{ startPeriod, limit time.Duration }{
		"no health check":      {0, lifecycle.RouteWait},
		"a short start period": {time.Minute, lifecycle.RouteWait},
		"a long start period":  {time.Hour, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
				one := site("web.test=8000")
				if c.startPeriod > 0 {
					one.GetSpec().GetContainer().Healthcheck = &api.HealthConfig{Test: []string{"CMD", "x"}, StartPeriod: durationpb.New(c.startPeriod)}
				}
				e.on.Store(true)
				e.route(8000)
				r.assign(one)
				time.Sleep(c.limit - 5*time.Second)
				r.want("t1", api.TaskState_STARTING, 1, 1)
				time.Sleep(10 * time.Second)
				r.want("t1", api.TaskState_FAILED, 0, 1)
				if err := r.m.err("t1"); !strings.Contains(err, c.limit.String()+", it does not listen at port 8000, only at port 80") {
					r.Errorf("the error is %q", err)
				}
			})
		})
	}
}

func TestCorrectedRouteUnblocksUpdate(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		one := site("web.test=8000")
		one.Annotations = &api.Annotations{Labels: map[string]string{workload.StartsBesideLabel: "t0"}}
		e.on.Store(true)
		e.route(8000)
		r.assign(one)
		time.Sleep(time.Minute)
		if err := r.m.err("t1"); !strings.HasPrefix(err, "the new task does not listen at port 8000, only at port 80") {
			r.Errorf("the error is %q", err)
		}
		e.route(80)
		r.settle()
		if r.want("t1", api.TaskState_RUNNING, 1, 1); r.m.err("t1") != "" {
			r.Errorf("the running task has the error %q", r.m.err("t1"))
		}
	})
}

// The leader sends no ports for a route that is not served, as while HTTPS is disabled.
func TestUnservedRouteIsNotWaitedFor(t *testing.T) {
	withListeningNetworks(t, func(r *rig, _ *listeningNetworks) {
		r.assign(site("web.test"))
		time.Sleep(lifecycle.ListenWait)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}
