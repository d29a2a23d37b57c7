package preview

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/reach"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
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
}

// PlanNode returns, for each service, what would happen to its tasks on a node if the node were updated.
func PlanNode(s *store.Snapshot, updated *api.Node, now time.Time) []NodeMove {
	v := orch.NodeView{Node: updated, Services: map[string]*api.Service{}, Closed: map[string]bool{}, Egress: reach.RulesIn(s)}
	there := map[string]int{}
	for t := range s.TasksByNode(updated.GetId()) {
		if t.GetDesiredState() > api.TaskState_RUNNING || model.Terminal(t.GetStatus().GetState()) ||
			orch.Prepared(s.Task(model.Replaces(t)), t) {
			continue
		}
		v.Tasks = append(v.Tasks, t)
		v.Services[t.GetServiceId()] = s.Service(t.GetServiceId())
		for _, a := range t.GetNetworks() {
			v.Closed[a.GetNetwork().GetId()] = model.Closed(s.Network(a.GetNetwork().GetId()))
		}
		there[t.GetServiceId()]++
	}
	left := map[string]*api.Task{} // by id, as they will be
	if updated.GetSpec().GetAvailability() == api.NodeSpec_DRAIN {
		for _, t := range v.Tasks {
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
			spec := v.Services[t.GetServiceId()].GetSpec()
			m = &NodeMove{Service: spec.GetAnnotations().GetName(), Global: spec.GetGlobal() != nil || spec.GetGlobalJob() != nil}
			moves[t.GetServiceId()] = m
		}
		m.Leave++
	}
	settle(s, updated, left, moves, now)
	for service := range s.Services() {
		constraints, err := teams.Constraints(s, service.GetSpec())
		if service.GetSpec().GetGlobal() != nil && there[service.GetId()] == 0 && err == nil &&
			model.TakesTasks(updated) && model.MatchAll(constraints, updated) {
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

// settle schedules replacements for the tasks that leave a node, and records in moves which would stay pending.
func settle(s *store.Snapshot, updated *api.Node, left map[string]*api.Task, moves map[string]*NodeMove, now time.Time) {
	heirs := map[string]*api.Task{} // by id
	for id, t := range left {
		if moves[t.GetServiceId()].Global {
			continue
		}
		heir := orch.NewTask(s.Service(t.GetServiceId()), s.Cluster(), t.GetSlot(), "", api.TaskState_RUNNING, "after "+id, now)
		heir.Status.State = api.TaskState_PENDING
		heirs[heir.GetId()] = heir
	}
	if len(heirs) == 0 {
		return
	}
	state := Scheduler(s, func(yield func(*api.Task) bool) {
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
	for _, note := range state.Schedule(now).Notes {
		if heir := heirs[note.Subject]; heir != nil {
			m := moves[heir.GetServiceId()]
			m.Wait++
			m.Why = note.Text
		}
	}
}
