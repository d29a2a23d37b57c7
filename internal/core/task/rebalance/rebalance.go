package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// Move is a running task and the node that it goes to.
type Move struct {
	Task   *api.Task
	Target string
}

// Requests returns the changes that start moves.
func Requests(list []Move) []model.Change {
	var changes []model.Change
	for _, m := range list {
		changes = append(changes, request(m.Task, m.Target))
	}
	return changes
}

// Rebalancing is the answer to a user's request.
type Rebalancing struct {
	// Running are the moves in progress, and Next those that can start now.
	Running, Next []Move
	// Planned are all moves that would follow if none were in progress and nothing else changed.
	Planned []Move
	// Skipped say why services stay as they are, or avoid a node.
	Skipped []Skipped
}

// Skipped says why a service stays as it is, or avoids a node.
type Skipped struct {
	Service *api.Service
	Reason  string
	// FailedOn is the node that it avoids, or nil.
	FailedOn *api.Node
}

// Rebalance plans the moves that balance some services. named holds the IDs of those that the user chose singly,
// which allows a gap in the service of a lone task.
func Rebalance(v View, services []*api.Service, named map[string]bool) Rebalancing {
	b := newBalancer(v, services, named)
	return Rebalancing{
		Running: b.running, Skipped: b.skipped, Next: b.next(func(string) bool { return true }),
		Planned: newBalancer(v, services, named).all(),
	}
}

// balancer simulates moves on a copy of the scheduler's state.
type balancer struct {
	scheduler *sched.State
	services  []*candidate    // by name
	busy      map[string]bool // the targets of moves in progress, of any service
	running   []Move
	skipped   []Skipped
}

// candidate is a service whose tasks may move.
type candidate struct {
	*api.Service

	tasks  []*api.Task
	failed map[string]bool // the nodes that it avoids
}

func newBalancer(v View, services []*api.Service, named map[string]bool) *balancer {
	b := &balancer{busy: map[string]bool{}}
	leaving := func(t *api.Task) bool {
		return workload.MoveTo(t) != "" && t.GetDesiredState() <= api.TaskState_RUNNING
	}
	b.scheduler = v.Scheduler(func(yield func(*api.Task) bool) {
		for t := range v.State.Whole().Tasks() {
			if leaving(t) {
				b.busy[workload.MoveTo(t)] = true
			} else if !yield(t) {
				return
			}
		}
	})
	byName := func(a, b *api.Service) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) }
	for _, service := range slices.SortedFunc(slices.Values(services), byName) {
		c := &candidate{service, running(v.State, service.GetId()), map[string]bool{}}
		if moving := inProgress(v.State, c.tasks); len(moving) > 0 {
			b.running = append(b.running, moving...)
			continue
		}
		if why := obstacle(v.State, b.scheduler.Affinity(), service, named[service.GetId()]); why != "" {
			b.skipped = append(b.skipped, Skipped{Service: service, Reason: why})
			continue
		}
		for t := range v.State.TasksByService(service.GetId()) {
			if n := v.State.Node(workload.MoveFailed(t)); n != nil && v.Clock.Sub(model.StatusTime(t)).Abs() < orch.TargetCooldown {
				c.failed[n.GetId()] = true
				b.skipped = append(b.skipped, Skipped{Service: service, FailedOn: n, Reason: fmt.Sprintf(
					"it avoids node %s for an hour, because a move to it failed: %s", model.NodeName(n),
					cmp.Or(t.GetStatus().GetErr(), "the task did not become ready"))})
			}
		}
		b.services = append(b.services, c)
	}
	return b
}

// inProgress returns the rebalancing moves among a service's tasks whose replacement is not ready or has not taken
// over.
func inProgress(s *store.Snapshot, tasks []*api.Task) []Move {
	var list []Move
	for _, t := range tasks {
		from := t
		if old := s.Task(workload.Moves(t)); old != nil && old.GetDesiredState() > api.TaskState_RUNNING &&
			t.GetStatus().GetState() < api.TaskState_RUNNING {
			from = old
		}
		if target := workload.MoveTo(from); target != "" && target != workload.AnyNode {
			list = append(list, Move{from, target})
		}
	}
	return list
}

// obstacle returns why rebalancing leaves a service alone, or "". named is set if the user chose it.
func obstacle(s *store.Snapshot, rules affinity.Rules, service *api.Service, named bool) string {
	spec, tasks := service.GetSpec(), running(s, service.GetId())
	if why := Stateful(spec); why != "" {
		return why
	}
	replicas, stopsFirst := int(spec.GetReplicated().GetReplicas()), !workload.MovesStartFirst(spec)
	switch {
	case rules[service.GetId()].Followed:
		return "another service follows it with the label " + workload.WithLabel
	case rollout.InProgress(service),
		slices.ContainsFunc(tasks, func(t *api.Task) bool { return orch.Dirty(service, t, s.Node(t.GetNodeId())) }):
		return "it is being updated"
	case len(tasks) == 0 && replicas > 0:
		return "it has no running task"
	case len(tasks) != replicas, slices.ContainsFunc(tasks, func(t *api.Task) bool {
		n := s.Node(t.GetNodeId())
		return !workload.Ready(t) || workload.MoveTo(t) != "" || !orch.Runs(t, n) || n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN
	}):
		return "not all of its tasks are ready and in place"
	case stopsFirst && replicas == 1 && !named:
		return "its only task would stop before the new one starts: set update_config.order to start-first, or run `skep rebalance " +
			model.NameOf(service) + "`"
	case stopsFirst && replicas > 0 && workload.MinReady(spec.GetAnnotations()) >= replicas:
		return "the label " + workload.MinReadyLabel + " lets none of its tasks stop first"
	}
	return ""
}

// Notes explains the rebalancing of a service that has the label for it.
func Notes(s *store.Snapshot, rules affinity.Rules, service *api.Service) []string {
	if !rebalances(service) || len(inProgress(s, running(s, service.GetId()))) > 0 {
		return nil
	}
	if why := obstacle(s, rules, service, false); why != "" {
		return []string{"not rebalanced, because " + why}
	}
	return []string{fmt.Sprintf("rebalanced onto nodes that have been available for %d minutes: `skep rebalance --plan %s` shows the moves",
		int(Settled.Minutes()), model.NameOf(service))}
}

// next returns the moves that can start now: at most one for each target, and for each service that stops first.
func (b *balancer) next(available func(nodeID string) bool) []Move {
	var list []Move
	for _, c := range b.services {
		for more := true; more; more = workload.MovesStartFirst(c.GetSpec()) {
			t, target := b.scheduler.BestMove(c.Service, c.tasks, func(id string) bool { return !b.busy[id] && !c.failed[id] && available(id) })
			if t == nil {
				break
			}
			b.scheduler.Relocate(t, target)
			b.busy[target], list = true, append(list, Move{t, target})
			c.tasks = slices.DeleteFunc(c.tasks, func(o *api.Task) bool { return o == t })
		}
	}
	return list
}

// all returns the moves that lead to a balance. It takes the same steps as repeated calls of next.
func (b *balancer) all() []Move {
	var list []Move
	for {
		clear(b.busy)
		round := b.next(func(string) bool { return true })
		if len(round) == 0 {
			return list
		}
		for _, m := range round {
			c := b.services[slices.IndexFunc(b.services, func(c *candidate) bool { return c.GetId() == m.Task.GetServiceId() })]
			moved := model.CopyTask(m.Task)
			moved.NodeId = m.Target
			c.tasks = append(c.tasks, moved)
		}
		list = append(list, round...)
	}
}
