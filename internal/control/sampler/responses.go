package sampler

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/responses"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Responses reads the recent responses of routed services from all routers, while any router reports a status 5xx for
// them. The routers keep the responses, so a new leader has them after its first round.
type Responses struct {
	sampler *Sampler
	wake    chan struct{}

	mu       sync.Mutex
	reported map[string][]string                 // the IDs of the services with a status 5xx, by node ID
	last     map[string][]*skepv1.RouteResponses // by service ID
	failing  []*skepv1.FailingRoute
}

// Responses returns a reader of responses that asks the nodes as s does. It does nothing until Run is called.
func (s *Sampler) Responses() *Responses {
	return &Responses{sampler: s, wake: make(chan struct{}, 1), reported: map[string][]string{}}
}

// Report replaces the services for which a node's router has recently responded with a status 5xx.
func (r *Responses) Report(nodeID string, serviceIDs []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Equal(r.reported[nodeID], serviceIDs) {
		return
	}
	r.reported[nodeID] = serviceIDs
	if len(serviceIDs) == 0 {
		delete(r.reported, nodeID)
	}
	select {
	case r.wake <- struct{}{}:
	default: // already signaled
	}
}

// Of returns the responses of a service in the last round. They must not be changed.
func (r *Responses) Of(serviceID string) []*skepv1.RouteResponses {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last[serviceID]
}

// Failing returns the routes that mostly failed in the last round. They must not be changed.
func (r *Responses) Failing() []*skepv1.FailingRoute {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failing
}

// Run reads responses for one term of leadership, until ctx ends.
func (r *Responses) Run(ctx context.Context) error {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.reported, r.last, r.failing = map[string][]string{}, nil, nil
	}()
	for asked := (time.Time{}); ; {
		s := r.sampler.cfg.State.View()
		q := r.query(s)
		updating := slices.ContainsFunc(q.GetUrlServices(), func(id string) bool { return rollout.ShowsUpdate(s.Service(id)) })
		if updating || len(q.GetResponseServices()) == 0 || time.Since(asked) >= autoscale.Every {
			r.read(ctx, s, q)
			asked = time.Now()
		}
		var due <-chan time.Time
		wake := r.wake
		if len(q.GetResponseServices()) > 0 {
			due, wake = time.After(responses.Every), nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
			asked = time.Time{}
		case <-due:
		}
	}
}

// query selects the services that routers have reported, and adds the URLs of those whose update is in progress or
// may be resumed.
func (r *Responses) query(s *store.Snapshot) *skepv1.UsageQuery {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := new(skepv1.UsageQuery)
	for nodeID, ids := range r.reported {
		if n := s.Node(nodeID); n != nil && n.GetStatus().GetState() != api.NodeStatus_DOWN {
			q.ResponseServices = append(q.ResponseServices, ids...)
		}
	}
	slices.Sort(q.GetResponseServices())
	q.ResponseServices = slices.DeleteFunc(slices.Compact(q.GetResponseServices()), func(id string) bool {
		return !routes.Labeled(s.Service(id))
	})
	for _, id := range q.GetResponseServices() {
		if service := s.Service(id); rollout.ShowsUpdate(service) || rollout.ShowsPause(service) {
			q.UrlServices = append(q.UrlServices, id)
		}
	}
	return q
}

// read asks the routers, and replaces the results. A node that does not answer delays a round only briefly.
func (r *Responses) read(ctx context.Context, s *store.Snapshot, q *skepv1.UsageQuery) {
	queries := map[string]*skepv1.UsageQuery{}
	if len(q.GetResponseServices()) > 0 {
		routing := routes.Routing(routes.Settings().Get(s))
		for n := range s.Nodes() {
			if routing(n) && n.GetStatus().GetState() != api.NodeStatus_DOWN {
				queries[n.GetId()] = q
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*responses.Every)
	defer cancel()
	last := map[string][]*skepv1.RouteResponses{}
	for _, answer := range r.sampler.ask(ctx, queries) {
		for _, router := range answer.GetRouters() {
			for _, one := range router.GetResponses() {
				last[one.GetServiceId()] = append(last[one.GetServiceId()], one)
			}
		}
	}
	var failing []*skepv1.FailingRoute
	for _, id := range q.GetResponseServices() {
		serving := map[uint64]bool{}
		for t := range s.TasksByService(id) {
			serving[t.GetSpecVersion().GetIndex()] = serving[t.GetSpecVersion().GetIndex()] || workload.Routable(t)
		}
		failing = append(failing, responses.Failing(last[id], func(version uint64) bool { return serving[version] })...)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range failing {
		f.Since = timestamppb.Now()
		for _, known := range r.failing {
			if known.GetServiceId() == f.GetServiceId() && known.GetRoute() == f.GetRoute() {
				f.Since = known.GetSince()
			}
		}
	}
	r.last, r.failing = last, failing
}
