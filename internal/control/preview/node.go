package preview

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/placement"
)

// NodeMove is the effect of a node change on one service's tasks on that node.
type NodeMove struct {
	Service string `json:"service"`
	// Leave counts the tasks that the node stops. Global reports that they are not rescheduled.
	Leave  int  `json:"leave"`
	Global bool `json:"global"`
	// Wait counts the tasks in Leave that no other node would accept, and Why gives the reason.
	Wait int    `json:"wait,omitempty"`
	Why  string `json:"why,omitempty"`
	// Start counts the tasks of a global service that the node would start.
	Start int `json:"start"`
	// Job reports that the service is a job, StartFirst that a paced drain starts each new task before it stops the old
	// one, and Volumes that the tasks leave local volumes behind.
	Job        bool `json:"job,omitempty"`
	StartFirst bool `json:"startFirst,omitempty"`
	Volumes    bool `json:"volumes,omitempty"`
	// Disposable reports that the tasks leave local volumes behind, which the label skep.stay=false allows.
	Disposable bool `json:"disposable,omitempty"`
	// Anchors names the slots whose data keeps the tasks in Wait on the node, as `skep volume move` takes them.
	Anchors []string `json:"anchors,omitempty"`
	// Data reports that a drain moves the service's volumes with its tasks.
	Data bool `json:"data,omitempty"`
	// Outage reports that even a paced drain stops all tasks of the service at once.
	Outage bool `json:"outage,omitempty"`
	// Blocked is why a paced drain would wait forever although other nodes accept the tasks; "" if it would not.
	Blocked string `json:"blocked,omitempty"`
	// Pinned explains the constraint that keeps the tasks of an imported service in Wait, with the steps to another node.
	Pinned string `json:"pinned,omitempty"`
}

// PlanNode returns, for each service, what would happen to its tasks on a node if the node were updated.
func PlanNode(s *store.Snapshot, updated *api.Node, now time.Time) []NodeMove {
	v := orch.NodeView{Node: updated, Services: map[string]*api.Service{}, Closed: map[string]bool{}, Egress: netpolicy.RulesIn(s)}
	there := map[string]int{}
	for t := range s.TasksByNode(updated.GetId()) {
		if t.GetDesiredState() > api.TaskState_RUNNING || model.Terminal(t.GetStatus().GetState()) ||
			orch.Prepared(s.Task(workload.Replaces(t)), t) {
			continue
		}
		v.Tasks = append(v.Tasks, t)
		v.Services[t.GetServiceId()] = s.Service(t.GetServiceId())
		for _, a := range t.GetNetworks() {
			v.Closed[a.GetNetwork().GetId()] = netspec.Closed(s.Network(a.GetNetwork().GetId()))
		}
		there[t.GetServiceId()]++
	}
	left := map[string]*api.Task{} // by id, as they will be
	for _, t := range v.Tasks {
		if orch.MustLeave(updated, v.Services[t.GetServiceId()], t) {
			left[t.GetId()] = model.Clone(t)
			left[t.GetId()].DesiredState = api.TaskState_SHUTDOWN
		}
	}
	for _, c := range orch.Enforce(v, now).Changes { // what the leader will decide
		if t, ok := c.Object.(*api.Task); ok {
			left[t.GetId()] = t
		}
	}
	moves := map[string]*NodeMove{}
	for id, t := range left {
		if v.Services[t.GetServiceId()] == nil { // a standalone container, or a task of a removed service
			delete(left, id)
			continue
		}
		m := moves[t.GetServiceId()]
		if m == nil {
			m = newMove(s, v.Services[t.GetServiceId()])
			moves[t.GetServiceId()] = m
		}
		m.Leave++
		m.Outage = !m.StartFirst && stopsAll(v.Services[t.GetServiceId()].GetSpec(), m.Leave)
	}
	planData(s, updated, moves)
	settle(s, updated, left, moves, now)
	for service := range s.Services() {
		constraints, err := teams.Constraints(s, service.GetSpec())
		if service.GetSpec().GetGlobal() != nil && there[service.GetId()] == 0 && err == nil &&
			model.TakesTasks(updated) && constraint.MatchAll(constraints, updated) {
			moves[service.GetId()] = &NodeMove{Service: service.GetSpec().GetAnnotations().GetName(), Global: true, Start: 1}
		}
	}
	list := make([]NodeMove, 0, len(moves))
	for _, m := range moves {
		list = append(list, *m)
	}
	slices.SortFunc(list, func(a, b NodeMove) int { return cmp.Compare(a.Service, b.Service) })
	return list
}

// newMove returns what a service's spec and its stack's limit say about its moves.
func newMove(s *store.Snapshot, service *api.Service) *NodeMove {
	spec := service.GetSpec()
	m := &NodeMove{
		Service: spec.GetAnnotations().GetName(), Global: spec.GetGlobal() != nil || spec.GetGlobalJob() != nil, Job: model.IsJob(spec),
	}
	if spec.GetReplicated() == nil {
		return m
	}
	local, optsOut := volumespec.HasLocalVolume(spec.GetTask()), volumespec.OptsOutOfStay(spec.GetAnnotations())
	m.StartFirst, m.Volumes, m.Disposable = workload.MovesStartFirst(spec), local && !optsOut, local && optsOut
	remedy := "set the update order to start-first, or add replicas"
	if most := quotas.MaxTasks(s, service); m.StartFirst && most != nil && *most <= spec.GetReplicated().GetReplicas() {
		m.StartFirst, remedy = false, "raise the stack's limit, which has no room for a new task beside the old one"
	}
	if least := workload.MinReady(spec.GetAnnotations()); !m.StartFirst && uint64(least) >= max(1, spec.GetReplicated().GetReplicas()) {
		m.Blocked = fmt.Sprintf("%s=%d lets none of its tasks stop first: %s", workload.MinReadyLabel, least, remedy)
	}
	return m
}

// stopsAll reports whether stopping and moving a number of a service's tasks leaves it without a running one for a while.
func stopsAll(spec *api.ServiceSpec, leaving int) bool {
	replicas, together := spec.GetReplicated().GetReplicas(), cmp.Or(spec.GetUpdate(), model.DefaultUpdate()).GetParallelism()
	return replicas > 0 && uint64(leaving) >= replicas && (together == 0 || together >= replicas) &&
		workload.MinReady(spec.GetAnnotations()) == 0
}

// settle schedules replacements for the tasks that leave a node, and records in moves which would stay pending.
func settle(s *store.Snapshot, updated *api.Node, left map[string]*api.Task, moves map[string]*NodeMove, now time.Time) {
	heirs := map[string]*api.Task{} // by id
	for id, t := range left {
		if m := moves[t.GetServiceId()]; m.Global || m.Data || workload.Inactive(t) || replaced(s, t) {
			continue
		}
		heir := orch.NewTask(s.Service(t.GetServiceId()), s.Cluster(), t.GetSlot(), "", api.TaskState_RUNNING, "after "+id, now)
		heir.Status.State, heir.Networks, heir.Endpoint = api.TaskState_PENDING, t.GetNetworks(), t.GetEndpoint()
		heirs[heir.GetId()] = heir
	}
	if len(heirs) == 0 {
		return
	}
	state := placement.Scheduler(s, func(yield func(*api.Task) bool) {
		for t := range s.Whole().Tasks() {
			if !yield(cmp.Or(left[t.GetId()], t)) {
				return
			}
		}
		for _, heir := range heirs {
			if !yield(heir) {
				return
			}
		}
	})
	state.Apply(model.Event{Kind: model.Update, Table: model.Nodes, New: updated})
	for state.Pending() { // a task may wait for one that it follows
		for _, c := range state.Schedule(now).Changes {
			if t, ok := c.Object.(*api.Task); ok && heirs[t.GetId()] != nil {
				heirs[t.GetId()] = t
			}
		}
	}
	for _, heir := range heirs {
		if why := heir.GetStatus().GetErr(); why != "" {
			m := moves[heir.GetServiceId()]
			m.Wait++
			m.Why = why
			if service := s.Service(heir.GetServiceId()); adoptedspec.Node(service.GetSpec()) == updated.GetId() {
				m.Pinned = importpin.Explain(s, service, "")
				continue // a move would be refused
			}
			if slot := anchor(s, heir, updated); slot != "" {
				m.Anchors = slices.Compact(slices.Sorted(slices.Values(append(m.Anchors, slot))))
			}
		}
	}
}

// replaced reports whether a task's move has begun, and its replacement has a node.
func replaced(s *store.Snapshot, old *api.Task) bool {
	for t := range s.TasksByService(old.GetServiceId()) {
		if workload.Moves(t) == old.GetId() && model.HoldsResources(t) {
			return true
		}
	}
	return false
}
