// Package sampler measures the CPU use and the router traffic of services, for autoscaling, rollouts and status.
//
// It runs on the leader, and asks nodes only while a service needs it. The goroutine of Run owns the last readings;
// the other methods are safe for concurrent use. Nothing is stored, so a new leader counts from zero. Package
// worker/load answers on the nodes.
package sampler

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

const (
	// Handler is the name of the tunnels' handler.
	Handler = "usage"
	// roundTimeout is the time that the nodes have to answer, and atOnce bounds those that are asked at the same time.
	roundTimeout = autoscale.Every * 4 / 5
	atOnce       = 128
)

// Config configures a Sampler. Only Registerer is optional.
type Config struct {
	State replica.State
	// Ask sends a query to a node. It must return when ctx ends.
	Ask        func(ctx context.Context, nodeID string, q *skepv1.UsageQuery) (*skepv1.UsageAnswer, error)
	Registerer prometheus.Registerer
}

// Round holds a sample of each service that needs one, by service ID. It is immutable.
type Round map[string]*autoscale.Sample

// counts are the completed requests to a task, and those of them that failed.
type counts struct{ requests, failures uint64 }

// Sampler asks the nodes for their counters.
type Sampler struct {
	cfg     Config
	rounds  chan Round // holds the newest one that was not received
	queries *prometheus.CounterVec

	mu      sync.Mutex
	traffic map[string]counts // by task ID
}

// New returns a Sampler. It does nothing until Run is called.
func New(cfg Config) *Sampler {
	s := &Sampler{cfg: cfg, rounds: make(chan Round, 1), traffic: map[string]counts{}}
	s.queries = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "skep_manager_usage_queries_total", Help: "Queries to nodes for the load or the responses of services.",
	}, []string{"result"})
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(s.queries)
	}
	return s
}

// Rounds returns the channel on which the samples arrive. An empty Round follows the last one with samples.
func (s *Sampler) Rounds() <-chan Round { return s.rounds }

// Traffic returns how many requests the routers have completed to a task, and how many of them had status 5xx or a
// failed connection. It counts while the task's service is routed, has workload.CanaryLabel and is updating, and returns
// zeros otherwise. Meanwhile the counts only grow, in steps of autoscale.Every.
func (s *Sampler) Traffic(taskID string) (requests, failures uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.traffic[taskID]
	return c.requests, c.failures
}

// Run samples for one term of leadership, until ctx ends.
func (s *Sampler) Run(ctx context.Context) error {
	cursor := s.cfg.State.Follow()
	needs := needsOf(cursor.Snapshot())
	var last map[string]*reading // by node ID
	var due <-chan time.Time     // nil while nothing is sampled
	defer func() { s.count(nil, nil, nil); s.discard() }()
	for {
		if due == nil && len(needs) > 0 {
			due = time.After(0)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-cursor.Changed():
			if events, reset := cursor.Drain(); reset {
				needs = needsOf(cursor.Snapshot())
			} else {
				needs.apply(events)
			}
		case <-due:
			due = nil
			if len(needs) > 0 {
				due = time.After(autoscale.Every)
			}
			last = s.sample(ctx, cursor.Snapshot(), needs, last)
		}
	}
}

// sample asks the nodes, publishes the results, and returns the readings from which the next round continues.
func (s *Sampler) sample(ctx context.Context, state *store.Snapshot, needs needs, last map[string]*reading) map[string]*reading {
	plan := needs.plan(state)
	answers := s.ask(ctx, plan.queries)
	t := newTally(state, needs)
	next := make(map[string]*reading, len(plan.queries))
	for id, q := range plan.queries {
		next[id] = t.add(id, q, answers[id], last[id])
	}
	s.count(state, needs, t.traffic)
	s.discard()
	s.rounds <- t.round(plan.routers)
	return next
}

// discard drops the round that was not received.
func (s *Sampler) discard() {
	select {
	case <-s.rounds:
	default:
	}
}

// ask returns the answers that arrive in time, by node ID.
func (s *Sampler) ask(ctx context.Context, queries map[string]*skepv1.UsageQuery) map[string]*skepv1.UsageAnswer {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	type result struct {
		nodeID string
		answer *skepv1.UsageAnswer
		err    error
	}
	results, slots := make(chan result, len(queries)), make(chan struct{}, atOnce)
	for id, q := range queries {
		slots <- struct{}{}
		go func() {
			answer, err := s.cfg.Ask(ctx, id, q)
			<-slots
			results <- result{id, answer, err}
		}()
	}
	answers := make(map[string]*skepv1.UsageAnswer, len(queries))
	for range queries {
		if r := <-results; r.err == nil {
			answers[r.nodeID] = r.answer
			s.queries.WithLabelValues("ok").Inc()
		} else {
			s.queries.WithLabelValues("error").Inc()
		}
	}
	return answers
}

// count adds the traffic of one round, and forgets the tasks that are no longer counted.
func (s *Sampler) count(state *store.Snapshot, needs needs, traffic map[string]counts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, c := range traffic {
		s.traffic[id] = counts{s.traffic[id].requests + c.requests, s.traffic[id].failures + c.failures}
	}
	maps.DeleteFunc(s.traffic, func(id string, _ counts) bool { return len(needs) == 0 || !needs[state.Task(id).GetServiceId()].detail })
}
