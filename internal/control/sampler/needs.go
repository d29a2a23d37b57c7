package sampler

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// need is what must be measured of one service: the CPU use of its tasks, its requests, and those of each task.
type need struct{ cpu, router, detail bool }

// needs holds the services that have a need, by ID.
type needs map[string]need

func needsOf(s *store.Snapshot) needs {
	n := needs{}
	for v := range s.Services() {
		n.put(v.GetId(), v)
	}
	return n
}

func (n needs) apply(events []model.Event) {
	for _, e := range events {
		if e.Table == model.Services {
			v, _ := e.New.(*api.Service)
			n.put(e.ID(), v)
		}
	}
}

// put records the need of a service, which is nil if it was removed.
func (n needs) put(id string, v *api.Service) {
	p, _ := autoscale.Of(v.GetSpec())
	detail := hasCanaries(v) && routes.Labeled(v)
	n[id] = (need{cpu: p.NeedsCPU(), router: p.NeedsRouter() || detail, detail: detail})
	if n[id] == (need{}) {
		delete(n, id)
	}
}

// hasCanaries reports whether a service may have canaries to judge.
func hasCanaries(v *api.Service) bool {
	_, labeled := v.GetSpec().GetAnnotations().GetLabels()[workload.CanaryLabel]
	return labeled && rollout.InProgress(v) && !rollout.ShowsRollback(v)
}

// plan is the queries of one round, by node ID. routers is the number of those that go to routing nodes.
type plan struct {
	queries map[string]*skepv1.UsageQuery
	routers int
}

// plan returns the queries for the nodes that run the tasks or route the requests in question, and are not down.
func (n needs) plan(s *store.Snapshot) plan {
	cpu := map[string][]string{} // service IDs by node ID
	var routed, detailed []string
	for id, need := range n {
		if need.router {
			routed = append(routed, id)
		}
		if need.detail {
			detailed = append(detailed, id)
		}
		if !need.cpu {
			continue
		}
		for t := range s.TasksByService(id) {
			list := cpu[t.GetNodeId()]
			if t.GetStatus().GetState() == api.TaskState_RUNNING && (len(list) == 0 || list[len(list)-1] != id) {
				cpu[t.GetNodeId()] = append(list, id)
			}
		}
	}
	p, routing := plan{queries: map[string]*skepv1.UsageQuery{}}, routes.Routing(routes.Settings().Get(s))
	for node := range s.Nodes() {
		switch id := node.GetId(); {
		case node.GetStatus().GetState() == api.NodeStatus_DOWN:
		case len(routed) > 0 && routing(node):
			p.queries[id] = &skepv1.UsageQuery{CpuServices: cpu[id], RoutedServices: routed, DetailedServices: detailed}
			p.routers++
		case len(cpu[id]) > 0:
			p.queries[id] = &skepv1.UsageQuery{CpuServices: cpu[id]}
		}
	}
	return p
}
