package preview

import (
	"iter"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/affinity"
	"github.com/skep-dev/skep/internal/core/clustervol"
	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/reach"
	"github.com/skep-dev/skep/internal/core/sched"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/trust"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// Scheduler returns the scheduler's state for a snapshot, with the given tasks.
func Scheduler(s *store.Snapshot, tasks iter.Seq[*api.Task]) *sched.State {
	state := sched.New(s.Nodes(), tasks)
	state.Volumes(volumes.Locator(s), false)
	state.Reserve(transfers.Reservations(s, ""))
	state.SetAffinity(affinity.Of(s))
	state.SetClusterVolumes(clustervol.All(s))
	state.SetRules(policy.Of(s))
	state.Harden(s.Defaults())
	state.KeepImages(imagecopies.Digests(s))
	state.Close(s.ClosedNetworks(), reach.RulesIn(s))
	state.Trust(func(service, image string) string { return trust.Refuses(s, service, image) }, false)
	return state
}

// Refusals returns a function that reports, for an unassigned task, which nodes each scheduler
// filter rejects in one snapshot.
func Refusals(s *store.Snapshot) func(*api.Task) []*skepv1.Refusal {
	var state *sched.State // built lazily: most explanations have no pending task
	return func(t *api.Task) []*skepv1.Refusal {
		if state == nil {
			state = Scheduler(s, s.Whole().Tasks())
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
