// Package autoscaler sets the replicas of the services with the label skep.scale, and wakes those that are scaled to zero.
//
// It runs on the leader, and does nothing until a sample or a router's report arrives. The goroutine of Run makes all
// decisions and writes; the other methods are safe for concurrent use. Only the replica count is stored. Package
// core/task/autoscale decides, and control/sampler measures.
package autoscaler

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/sampler"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// Config configures an Autoscaler. Only Registerer is optional.
type Config struct {
	State      replica.State
	Rounds     <-chan sampler.Round
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Autoscaler scales services.
type Autoscaler struct {
	cfg      Config
	changes  *prometheus.CounterVec
	reported chan struct{} // signaled when awaited changes

	mu sync.Mutex
	// services holds the last decision for each service ID. Only Run writes it.
	services map[string]*decision
	// awaited holds the IDs of the services whose requests are held, by the ID of the router's node.
	awaited map[string][]string
}

// decision is the outcome of a round for one service. It is immutable.
type decision struct {
	plan autoscale.Plan
	// refusal is why the service could not grow as far as planned, and since when; empty if it could.
	refusal string
	refused time.Time
}

// New returns an Autoscaler. It does nothing until Run is called.
func New(cfg Config) *Autoscaler {
	a := &Autoscaler{cfg: cfg, reported: make(chan struct{}, 1), awaited: map[string][]string{}}
	a.changes = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "skep_manager_scalings_total", Help: "Changes of replica counts that the autoscaler has made.",
	}, []string{"direction"})
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(a.changes)
	}
	return a
}

// Awaited records the services for which a node's router is holding requests. It takes ownership of the list.
func (a *Autoscaler) Awaited(nodeID string, serviceIDs []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if delete(a.awaited, nodeID); len(serviceIDs) == 0 {
		return
	}
	a.awaited[nodeID] = serviceIDs
	select {
	case a.reported <- struct{}{}:
	default: // already signaled
	}
}

// Statuses describes the last decisions, by service ID. Times are relative to now.
func (a *Autoscaler) Statuses(now time.Time) map[string]*skepv1.ScaleStatus {
	a.mu.Lock()
	services := a.services
	a.mu.Unlock()
	out := make(map[string]*skepv1.ScaleStatus, len(services))
	for id, d := range services {
		s := &skepv1.ScaleStatus{Notes: d.plan.Notes()}
		if text, lasted := d.plan.Blind(); text != "" {
			s.ProblemCode, s.Problem, s.Since = problemcode.ScaleNoMetrics, "it cannot be scaled, because "+text, timestamppb.New(now.Add(-lasted))
		}
		if d.refusal != "" {
			s.ProblemCode, s.Problem = problemcode.ScaleLimited, "it cannot grow with its load: "+d.refusal
			s.Since = timestamppb.New(now.Add(-time.Since(d.refused)))
		}
		out[id] = s
	}
	return out
}

// Run scales services for one term of leadership, until ctx ends or a write fails.
func (a *Autoscaler) Run(ctx context.Context) error {
	defer func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.services = nil
		clear(a.awaited) // the nodes report again in their next sessions
	}()
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case round := <-a.cfg.Rounds:
			err = a.decide(ctx, round)
		case <-a.reported:
		}
		if err == nil {
			err = a.wake(ctx)
		}
		if err != nil {
			return fmt.Errorf("scale services: %w", err)
		}
	}
}

// decide scales the services of one round.
func (a *Autoscaler) decide(ctx context.Context, round sampler.Round) error {
	s, now := a.cfg.State.View(), time.Now()
	next := make(map[string]*decision, len(round))
	var steps []*step
	for _, id := range slices.Sorted(maps.Keys(round)) {
		v, d := s.Service(id), new(decision)
		if _, scaled := autoscale.Of(v.GetSpec()); !scaled {
			continue
		}
		if last := a.services[id]; last != nil {
			*d = *last
		}
		d.plan = autoscale.Decide(autoscale.View{Service: v, Tasks: s.TasksByService(id), Sample: *round[id], Memory: d.plan.Memory}, now)
		present := v.GetSpec().GetReplicated().GetReplicas()
		next[id] = d
		if d.plan.Wanted <= present {
			d.refusal = ""
		}
		if d.plan.Replicas != present {
			steps = append(steps, &step{service: v, replicas: d.plan.Replicas})
		}
	}
	if err := a.write(ctx, steps); err != nil {
		return err
	}
	for _, step := range steps {
		d := next[step.service.GetId()]
		if d.refusal == "" {
			d.refused = now
		}
		d.refusal = step.refusal
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.services = next
	return nil
}

// wake gives a replica to each service that is scaled to zero while a router holds its requests.
func (a *Autoscaler) wake(ctx context.Context) error {
	a.mu.Lock()
	awaited := maps.Clone(a.awaited)
	a.mu.Unlock()
	s := a.cfg.State.View()
	if len(awaited) == 0 {
		return nil
	}
	routing, steps := routes.Routing(routes.Settings().Get(s)), map[string]*step{}
	for nodeID, ids := range awaited {
		if n := s.Node(nodeID); !routing(n) || n.GetStatus().GetState() == api.NodeStatus_DOWN {
			continue
		}
		for _, id := range ids {
			if v := s.Service(id); autoscale.Asleep(v) {
				steps[id] = &step{service: v, replicas: 1}
			}
		}
	}
	return a.write(ctx, slices.Collect(maps.Values(steps)))
}
