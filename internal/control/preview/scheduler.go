package preview

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/placement"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// Refusals returns a function that reports, for an unassigned task, which nodes each scheduler
// filter rejects in one snapshot.
func Refusals(s *store.Snapshot) func(*api.Task) []*skepv1.Refusal {
	var state *sched.State // built lazily: most explanations have no pending task
	return func(t *api.Task) []*skepv1.Refusal {
		if state == nil {
			state = placement.Scheduler(s, s.Whole().Tasks())
		}
		refused, _ := state.Explain(t)
		return DescribeRefusals(s, refused)
	}
}

// DescribeRefusals converts the scheduler's refusals to API messages, adding node names.
func DescribeRefusals(s *store.Snapshot, refused []sched.Refusal) []*skepv1.Refusal {
	var list []*skepv1.Refusal
	for _, r := range refused {
		refusal := &skepv1.Refusal{Filter: r.Filter, Reason: r.Reason, NodeIds: r.Nodes}
		for _, id := range r.Nodes {
			refusal.NodeNames = append(refusal.NodeNames, s.Node(id).GetDescription().GetHostname())
		}
		for _, short := range r.Shortages {
			refusal.Shortages = append(refusal.Shortages, &skepv1.Shortage{
				NodeId: short.Node, NodeName: s.Node(short.Node).GetDescription().GetHostname(), What: short.What,
				Wanted: short.Wanted, Free: short.Free,
			})
		}
		list = append(list, refusal)
	}
	return list
}
