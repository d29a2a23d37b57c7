package quotas

import (
	"cmp"
	"iter"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// HeadroomOf returns how many of a service's tasks may start, given what still runs under its quotas, or nil if there
// is no limit. A task counts until its node reports it as terminated, so that stopping and recreating tasks never
// exceeds a limit for long. gone yields the IDs of removed services, which may still have tasks; planned holds tasks
// that are about to be written.
func HeadroomOf(s *store.Snapshot, service *api.Service, gone iter.Seq[string], planned map[string]*api.Task) *orch.Headroom {
	var least *orch.Headroom
	for _, q := range Of(s, model.NameOf(service)) {
		if h := headroomIn(s.Whole(), q, service, gone, planned); least == nil || h.Tasks < least.Tasks {
			least = h
		}
	}
	return least
}

func headroomIn(s *store.Snapshot, q Quota, service *api.Service, gone iter.Seq[string], planned map[string]*api.Task) *orch.Headroom {
	r := running{s: s, planned: planned}
	for _, other := range q.services(s) {
		r.add(other.GetId(), useOf(s, other.GetSpec()), other.GetId() != service.GetId())
	}
	for id := range gone {
		for t := range s.TasksByService(id) {
			if q.holds(t.GetServiceAnnotations().GetName()) {
				r.add(id, use{}, true)
			}
			break // the others are of the same service
		}
	}
	return r.leave(q, useOfTasks(service.GetSpec(), 1))
}

// running sums up what runs in a stack.
type running struct {
	s       *store.Snapshot
	planned map[string]*api.Task
	// wanted is the usage according to the service specs, and used is that of the actual tasks.
	wanted, used use
	turn         orch.Headroom
}

// add counts a service whose spec requests wanted. other is false for the service that has tasks to start.
func (r *running) add(id string, wanted use, other bool) {
	var used use
	stopping, ports := 0, int64(0)
	var longest time.Duration
	count := func(t *api.Task) {
		if !r.runs(t) {
			return
		}
		used.add(useOfTask(t), 1)
		if t.GetDesiredState() <= api.TaskState_COMPLETE {
			return
		}
		stopping++
		ports = 0
		for _, p := range t.GetEndpoint().GetSpec().GetPorts() {
			if p.GetPublishMode() == api.PortConfig_HOST { // ingress ports are released immediately
				ports++
			}
		}
		longest = max(longest, orch.Grace(t))
	}
	for t := range r.s.TasksByService(id) {
		count(cmp.Or(r.planned[t.GetId()], t))
	}
	for _, t := range r.planned {
		if t.GetServiceId() == id && r.s.Task(t.GetId()) == nil {
			count(t)
		}
	}
	used[Ports] = max(wanted[Ports], ports)
	r.wanted.add(wanted, 1)
	r.used.add(used, 1)
	if other {
		r.turn.Passing += stopping + int(max(0, used[Tasks]-int64(stopping)-wanted[Tasks]))
		r.turn.Grace = max(r.turn.Grace, longest)
	}
}

// runs reports whether a task may be running or is allowed to start. Tasks on lost nodes are replaced and do not count.
func (r *running) runs(t *api.Task) bool {
	if model.Terminal(t.GetStatus().GetState()) || t.GetNodeId() != "" && orch.Lost(r.s.Node(t.GetNodeId())) {
		return false
	}
	if t.GetDesiredState() > api.TaskState_COMPLETE {
		return t.GetStatus().GetState() >= api.TaskState_ASSIGNED
	}
	return t.GetDesiredState() >= api.TaskState_RUNNING
}

// leave returns how many more tasks fit, given the usage of each. A stack that already exceeded its limits when they
// were set may still replace its tasks.
func (r *running) leave(q Quota, each use) *orch.Headroom {
	r.turn.Tasks = 1 << 30
	for _, a := range Amounts() {
		most, limited := a.Of(q.Most)
		if !limited || each[a] == 0 {
			continue
		}
		free := max(0, max(most, r.wanted[a])-r.used[a])
		switch {
		case a != Ports: // ports are shared by all tasks of a service
			r.turn.Tasks = min(r.turn.Tasks, int(min(free/each[a], 1<<30)))
		case r.used[a] > max(most, r.wanted[a]):
			r.turn.Tasks = 0
		}
	}
	return &r.turn
}
