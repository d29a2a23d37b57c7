// Package rebalance decides which running tasks should be on other nodes: to balance the swarm, to satisfy the labels
// skep.with and skep.apart, or to keep git jobs on the nodes of their teams. It asks core/task/sched, with its real
// filters, where they would fit.
//
// A decision is a request, in a label of the task. Package core/task/orch carries it out by the service's update settings.
// The deciders are pure functions, and keep no state.
package rebalance

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

const (
	// Settled is how long a node must have taken tasks before automatic rebalancing moves any to it.
	Settled = 5 * time.Minute
	// recheck is how often rebalancing is evaluated although nothing has changed.
	recheck = 30 * time.Second
)

// View is the input of the deciders.
type View struct {
	// State may be limited to a user's scope. Only the tasks within it move, but all count.
	State *store.Snapshot
	// Scheduler returns the scheduler's state for State, with the given tasks.
	Scheduler func(tasks iter.Seq[*api.Task]) *sched.State
	// Clock is the time by the clock that stamps the records.
	Clock time.Time
}

// Automatic reports whether a service has a label that moves its tasks.
func Automatic(s *api.Service) bool { return affinity.Labeled(s) || rebalances(s) }

func rebalances(s *api.Service) bool {
	return s.GetSpec().GetAnnotations().GetLabels()[workload.RebalanceLabel] == "true"
}

// Decide requests the moves that the services' labels and teams call for. available returns since when a node has
// taken tasks, by the same clock as now.
func Decide(v View, available func(nodeID string) time.Time, now time.Time) model.Plan {
	p := enforcePlacement(v)
	var services []*api.Service
	for s := range v.State.Services() {
		if rebalances(s) {
			services = append(services, s)
		}
	}
	if len(services) == 0 {
		return p
	}
	p.Wake = now.Add(recheck)
	if len(p.Changes) == 0 {
		b := newBalancer(v, services, nil)
		p.Changes = Requests(b.next(func(nodeID string) bool { return now.Sub(available(nodeID)) >= Settled }))
	}
	return p
}

// running returns the tasks of a service that are meant to run, by slot.
func running(s *store.Snapshot, serviceID string) []*api.Task {
	var list []*api.Task
	for t := range s.TasksByService(serviceID) {
		if t.GetDesiredState() <= api.TaskState_RUNNING && !model.Terminal(t.GetStatus().GetState()) {
			list = append(list, t)
		}
	}
	slices.SortFunc(list, func(a, b *api.Task) int {
		return cmp.Or(cmp.Compare(a.GetSlot(), b.GetSlot()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return list
}

// Stateful returns why the tasks of a service never move by themselves, or "".
func Stateful(spec *api.ServiceSpec) string {
	switch a := spec.GetAnnotations(); {
	case spec.GetReplicated() == nil:
		return "it is not a replicated service"
	case volumespec.Stays(a):
		return "it has the label " + volumespec.StayLabel
	case volumespec.Fenced(a):
		return "it has the label " + volumespec.FenceLabel
	case slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return m.GetType() == api.Mount_BIND || volumespec.PersistsWrites(m)
	}):
		return "it has a writable volume or a bind mount"
	case volumespec.HasNodeVolume(spec.GetTask()):
		return "it reads a local volume"
	}
	return ""
}

func request(t *api.Task, target string) model.Change {
	return model.Change{Kind: model.Update, Object: workload.WithTaskLabel(t, workload.MoveToLabel, target)}
}
