package router

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/router/companion"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// failingFor is how long a service counts as failing after a response with a status 5xx.
const failingFor = 5 * time.Minute

// Failing implements agent.RouterObserver.
func (r *Router) Failing() (serviceIDs []string, added <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.failing, func(_ string, at time.Time) bool { return time.Since(at) > failingFor })
	return slices.Sorted(maps.Keys(r.failing)), r.failed
}

// noteFailures notes whether a service's activity includes responses with a status 5xx.
func (r *Router) noteFailures(serviceID string, a *proxy.Activity) {
	if a.Responses[len(a.Responses)-1] == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failing[serviceID].IsZero() {
		close(r.failed)
		r.failed = make(chan struct{})
	}
	r.failing[serviceID] = time.Now()
}

// addToHistory adds a service's activity to the usage history.
func (r *Router) addToHistory(a *proxy.Activity) {
	if r.cfg.History == nil {
		return
	}
	for _, route := range a.Routes {
		requests := usagelog.Requests{Errors: route.Errors, Latencies: route.Latencies, Slowest: route.Slowest}
		r.cfg.History.AddRequests(a.Name, route.Route, requests)
	}
}

func responses(status *companion.Status) (list []*skepv1.RouteResponses) {
	outcomes := func(o proxy.Outcomes) *skepv1.Outcomes {
		return &skepv1.Outcomes{Count: o.Count, Failures: o.Failures, Age: o.Age.Seconds()}
	}
	for _, r := range status.Responses {
		one := &skepv1.RouteResponses{ServiceId: r.ServiceID, SpecVersion: r.SpecVersion, Route: r.Route, Outcomes: outcomes(r.Outcomes)}
		for _, u := range r.URLs {
			one.Urls = append(one.Urls, &skepv1.URLResponses{Path: u.Path, Url: u.URL, Outcomes: outcomes(u.Outcomes), Worked: u.Worked})
		}
		list = append(list, one)
	}
	return list
}

// Usage implements load.Router.
func (r *Router) Usage(_ context.Context, q *skepv1.UsageQuery) []*skepv1.RouterUsage {
	selected := map[string]bool{}
	for _, id := range q.GetResponseServices() {
		selected[id] = slices.Contains(q.GetUrlServices(), id)
	}
	l, _ := r.metrics.currentLoad(selected)
	var out []*skepv1.RouterUsage
	for socket, status := range l.processes {
		if status.Services != nil { // else the process has failed, or is of an older version
			out = append(out, &skepv1.RouterUsage{Process: filepath.Base(socket), Services: traffic(status, q), Responses: responses(status)})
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
