package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// routeAdvice follows the port at which a task does not listen.
const routeAdvice = ": the program must listen at 0.0.0.0, at the port in the label " + routes.Label

// routeWait keeps a task from running until it listens at the ports of its HTTPS routes. It belongs to the task's loop.
type routeWait struct {
	m    *managed
	task *api.Task
	// started is when the container started, by the monotonic clock. It is zero before the first check.
	started time.Time
	// reported is the closed port that the task's status names, and nextReport the earliest time for naming another.
	reported   string
	nextReport time.Time
}

// check reports whether a running container has yet to listen at a port of its routes. If its time is up, check stops
// the container and returns the task's error.
func (r *routeWait) check(ctx context.Context, c *container.InspectResponse) (waiting bool, err error) {
	if r.m.w.cfg.Networks == nil || !spansNodes(r.task) || r.task.GetJobIteration() != nil {
		return false, nil
	}
	if r.started.IsZero() {
		r.started = time.Now()
		if at, err := time.Parse(time.RFC3339Nano, c.State.StartedAt); err == nil {
			r.started = r.started.Add(-max(0, time.Since(at)))
		}
	}
	closed := r.m.w.notListening(r.ports(c), c.ID)
	if limit := routeTimeout(c); closed != "" && time.Since(r.started) >= limit {
		if _, err := r.m.end(ctx, r.task, c.ID); err != nil {
			return false, model.Wrap(model.Unavailable, err, "stop container")
		}
		return false, fmt.Errorf("task: after %s, it does not listen at %s%s", limit, closed, routeAdvice)
	}
	r.report(c, closed)
	return closed != "", nil
}

// recent reports whether the container has only just started. Most tasks listen within that time.
func (r *routeWait) recent() bool { return time.Since(r.started) < lifecycle.ListenWait }

// ports returns the ports at which routers connect to the task. The leader sends them apart from the task, so its labels
// stand in while they may still arrive. After that only the leader's count: the labels may be outdated, or HTTPS disabled.
func (r *routeWait) ports(c *container.InspectResponse) []uint32 {
	w := r.m.w
	w.mu.Lock()
	routed, known := w.routed[r.task.GetId()], w.routesKnown
	w.mu.Unlock()
	if len(routed.GetPorts()) > 0 && !routed.GetAskExposed() || routed == nil && known && !r.recent() {
		return routed.GetPorts()
	}
	return routes.LabeledPorts(r.task.GetServiceAnnotations().GetLabels(), lifecycle.OnlyTCP(exposed(c)))
}

// report names a closed port in the task's status; "" clears it. If that alone keeps a start-first update or a canary
// waiting, it is the task's error too, for which the update is reported as blocked.
func (r *routeWait) report(c *container.InspectResponse, closed string) {
	now, text, blocked := r.m.status(), "", ""
	if closed != "" {
		text = ": " + workload.NotReady + ": the task does not listen at " + closed + routeAdvice
		checking := c.State.Health != nil && c.State.Health.Status == container.Starting
		if workload.StartsBeside(r.task) != "" && workload.Moves(r.task) == "" && !checking {
			blocked = "the new task does not listen at " + closed + routeAdvice
		}
	}
	switch {
	case closed == r.reported && (closed == "" || blocked == now.GetErr()):
		return
	case closed != "" && (r.recent() || time.Now().Before(r.nextReport)):
		return
	}
	r.reported, r.nextReport = closed, time.Now().Add(nextProgress)
	s := newStatus(now, now.GetState(), r.m.w.cfg.Clock())
	s.Message += text
	reason.SetError(s, blocked, reason.OfStatus(now))
	if blocked == now.GetErr() {
		s.Timestamp = now.GetTimestamp() // progress does not change the state
	}
	r.m.record(s)
}

// routeTimeout returns how long a container may take to listen at the ports of its routes.
func routeTimeout(c *container.InspectResponse) time.Duration {
	if c.Config == nil {
		return lifecycle.RouteWait
	}
	check, _ := docker.HealthCheck(c.Config.Healthcheck) // zero without one
	return max(lifecycle.RouteWait, check.StartPeriod)
}
