package rebalance

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// Violation is a running task that its service's affinity labels would not place on its node.
type Violation struct {
	Task *api.Task
	// Text says which label is violated.
	Text string
	// Fixed is why the task does not move; "" if it does once a node accepts it.
	Fixed string
	// yields is set if the other side of skep.apart moves instead.
	yields bool
}

// Violations returns the violations of a service's own labels, by slot.
func Violations(s *store.Snapshot, rules affinity.Rules, service *api.Service) []Violation {
	rule := rules[service.GetId()]
	if len(rule.With)+len(rule.Apart) == 0 || service.GetSpec().GetReplicated() == nil {
		return nil
	}
	s = s.Whole()
	var list []Violation
	tasks, fixed := running(s, service.GetId()), Stateful(service.GetSpec())
	found := map[string]bool{}
	add := func(t *api.Task, yields bool, format, partner, label string) {
		if workload.Ready(t) && model.TakesTasks(s.Node(t.GetNodeId())) && !found[t.GetId()] {
			found[t.GetId()] = true
			list = append(list, Violation{t, fmt.Sprintf(format, model.NodeName(s.Node(t.GetNodeId())), partner, label), fixed, yields})
		}
	}
	for _, p := range rule.With {
		// A partner that is not ready anywhere may be restarting on one node after another.
		nodes, ready := nodesOf(s, p.ID, false)
		for _, t := range tasks {
			if ready && !nodes[t.GetNodeId()] {
				add(t, false, "runs on node %s without service %s (label %s)", p.Name, workload.WithLabel)
			}
		}
	}
	for _, p := range rule.Apart {
		nodes, _ := nodesOf(s, p.ID, true)
		for _, t := range tasks {
			if p.Named && nodes[t.GetNodeId()] {
				add(t, yields(s, rules, service, p), "shares node %s with service %s (label %s)", p.Name, workload.ApartLabel)
			}
		}
	}
	return list
}

// yields reports whether a service stays because its partner moves. If each names the other, only one of them does.
func yields(s *store.Snapshot, rules affinity.Rules, service *api.Service, p affinity.Partner) bool {
	for _, back := range rules[p.ID].Apart {
		if back.ID == service.GetId() && back.Named {
			return Stateful(s.Service(p.ID).GetSpec()) == "" && p.Name > strings.ToLower(model.NameOf(service))
		}
	}
	return false
}

// nodesOf returns the nodes that have a task of a service, and whether one of those tasks is ready. Inactive blue/green
// tasks count only if inactive is set.
func nodesOf(s *store.Snapshot, serviceID string, inactive bool) (nodes map[string]bool, ready bool) {
	nodes = map[string]bool{}
	if serviceID == "" {
		return nodes, false
	}
	for t := range s.TasksByService(serviceID) {
		isPresent := model.HoldsResources(t) && t.GetDesiredState() <= api.TaskState_COMPLETE && !orch.Lost(s.Node(t.GetNodeId()))
		if isPresent && (inactive || !workload.Inactive(t)) {
			nodes[t.GetNodeId()], ready = true, ready || workload.Ready(t)
		}
	}
	return nodes, ready
}

// enforcePlacement requests moves of the misplaced tasks that fit elsewhere: those that violate a label, and git jobs
// outside the nodes of their teams. It withdraws the requests for tasks that are no longer misplaced.
func enforcePlacement(v View) model.Plan {
	var p model.Plan
	rules := affinity.Of(v.State)
	var scheduler *sched.State // built only if a task is misplaced
	misplaced := map[string]bool{}
	move := func(t *api.Task) {
		if scheduler == nil {
			scheduler = v.Scheduler(v.State.Whole().Tasks())
		}
		if scheduler.FitsElsewhere(v.State.Service(t.GetServiceId()), t) {
			p.Changes = append(p.Changes, request(t, workload.AnyNode))
		}
	}
	for service := range v.State.Services() {
		for _, found := range Violations(v.State, rules, service) {
			t := found.Task
			misplaced[t.GetId()] = true
			// The orchestrator replaces canaries and inactive tasks soon enough.
			isTemporary := workload.IsCanary(t) || workload.Inactive(t)
			if found.Fixed != "" || found.yields || workload.MoveTo(t) != "" || isTemporary {
				continue
			}
			move(t)
		}
	}
	for _, t := range teams.MisplacedGitJobs(v.State) {
		if !misplaced[t.GetId()] && workload.MoveTo(t) == "" {
			move(t)
		}
		misplaced[t.GetId()] = true
	}
	for t := range v.State.Tasks() {
		if workload.MoveTo(t) == workload.AnyNode && t.GetDesiredState() <= api.TaskState_RUNNING && !misplaced[t.GetId()] {
			p.Changes = append(p.Changes, request(t, ""))
		}
	}
	return p
}
