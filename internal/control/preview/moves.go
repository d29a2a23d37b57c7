package preview

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/placement"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// Moves returns the view from which core/task/rebalance decides.
func Moves(s *store.Snapshot, clock time.Time) rebalance.View {
	scheduler := func(tasks iter.Seq[*api.Task]) *sched.State { return placement.Scheduler(s, tasks) }
	return rebalance.View{State: s, Clock: clock, Scheduler: scheduler}
}

// Waiting returns, by task ID, why the tasks of a service that are to move have not done so yet.
func Waiting(s *store.Snapshot, service *api.Service, now time.Time) map[string]model.Note {
	v := orch.View{
		ServiceID: service.GetId(), Service: service, Tasks: slices.Collect(s.TasksByService(service.GetId())), Cluster: s.Cluster(),
		Rollouts: rollout.Resource(s, service.GetId()), Nodes: map[string]*api.Node{}, NewID: func() string { return "new" },
		Occupied: func(nodeID string) bool { return orch.Occupied(s.Whole().TasksByNode(nodeID)) },
	}
	displaced := false
	for _, t := range v.Tasks {
		if n := s.Node(t.GetNodeId()); n != nil {
			v.Nodes[n.GetId()] = n
			displaced = displaced || workload.MoveTo(t) != "" || orch.MustLeave(n, service, t)
		}
	}
	if !displaced {
		return nil
	}
	reasons := map[string]model.Note{}
	for _, note := range orch.Decide(v, now).Notes {
		if note.Move {
			reasons[note.Subject] = note
		}
	}
	return reasons
}

// DrainingTask is a task that a drain waits for.
type DrainingTask struct {
	Name    string `json:"name"`
	Service string `json:"service"`
	Global  bool   `json:"global"`
	Blocked bool   `json:"blocked"`
	Reason  string `json:"reason"`
}

// Draining returns the tasks of services that have not left a node, or whose replacements are still starting, by name.
// The tasks of a node that is down have left, but the data that is to move has not.
func Draining(s *store.Snapshot, n *api.Node, now time.Time) []DrainingTask {
	list := drainingData(s, n)
	data := slices.Clone(list)
	reasons := map[string]map[string]model.Note{} // by service
	for t := range s.TasksByNode(n.GetId()) {
		service := s.Service(t.GetServiceId())
		if _, known := reasons[t.GetServiceId()]; !known && service != nil {
			reasons[t.GetServiceId()] = Waiting(s, service, now)
		}
		var reason string
		var blocked bool
		switch {
		case t.GetServiceId() == "", covered(data, t):
		case !model.HoldsResources(t) || orch.Lost(n):
			reason = starting(s, t)
		case t.GetDesiredState() > api.TaskState_COMPLETE:
			reason = "it is stopping"
		case model.IsJob(service.GetSpec()):
			reason = "the job is still running"
		default:
			note := reasons[t.GetServiceId()][t.GetId()]
			reason, blocked = cmp.Or(note.Text, "it is about to stop"), note.Blocked
		}
		if reason != "" {
			list = append(list, DrainingTask{
				Name: model.SlotName(t), Service: t.GetServiceAnnotations().GetName(), Global: service.GetSpec().GetGlobal() != nil,
				Blocked: blocked, Reason: reason,
			})
		}
	}
	slices.SortFunc(list, func(a, b DrainingTask) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// starting describes the replacement of a task if it has a node and is not running yet, and otherwise returns "".
func starting(s *store.Snapshot, old *api.Task) string {
	for t := range s.TasksByService(old.GetServiceId()) {
		if workload.Replaces(t) == old.GetId() && t.GetDesiredState() <= api.TaskState_RUNNING && model.HoldsResources(t) &&
			t.GetStatus().GetState() < api.TaskState_RUNNING && !orch.Lost(s.Node(t.GetNodeId())) {
			return "its replacement is starting"
		}
	}
	return ""
}
