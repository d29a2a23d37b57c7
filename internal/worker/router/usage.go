package router

import (
	"context"
	"path/filepath"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/router/companion"
)

// Usage implements load.Router.
func (r *Router) Usage(_ context.Context, q *skepv1.UsageQuery) []*skepv1.RouterUsage {
	l, _ := r.metrics.currentLoad()
	var out []*skepv1.RouterUsage
	for socket, status := range l.processes {
		if status.Services != nil { // else the process has failed, or is of an older version
			out = append(out, &skepv1.RouterUsage{Process: filepath.Base(socket), Services: traffic(status, q)})
		}
	}
	return out
}

// traffic returns the counters of one process that q selects.
func traffic(status *companion.Status, q *skepv1.UsageQuery) []*skepv1.ServiceTraffic {
	var out []*skepv1.ServiceTraffic
	tasks := map[string][]*skepv1.TaskTraffic{}
	for _, id := range q.GetDetailedServices() {
		tasks[id] = []*skepv1.TaskTraffic{}
	}
	for _, t := range status.Tasks {
		if list, detailed := tasks[t.ServiceID]; detailed {
			tasks[t.ServiceID] = append(list, &skepv1.TaskTraffic{TaskId: t.TaskID, Requests: uint64(t.Requests), Failures: uint64(t.Failures)})
		}
	}
	for _, id := range q.GetRoutedServices() {
		if s, used := status.Services[id]; used {
			out = append(out, &skepv1.ServiceTraffic{
				ServiceId: id, Started: s.Started, InFlight: uint64(s.InFlight), RequestSeconds: s.RequestSeconds, Tasks: tasks[id],
			})
		}
	}
	return out
}
