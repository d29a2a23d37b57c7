package orch

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// View is the complete input of a decider, which does not modify it.
type View struct {
	// ServiceID identifies the service, even after it has been removed.
	ServiceID string
	// Service is nil when it was removed.
	Service *api.Service
	// Tasks are all tasks of the service, in any order.
	Tasks []*api.Task
	// Rollouts is the resource that holds the service's rollout record; nil if it has none.
	Rollouts *api.Resource
	// Protected is set if the tasks wait for their data, with or without the label skep.stay.
	Protected bool
	// KeptSlot is the slot with the service's data, which scaling fills first and removes last; 0 if there is none.
	KeptSlot uint64
	// LacksPayloads reports whether a secret or config of a task has been removed. It may be nil.
	LacksPayloads func(*api.Task) bool
	// Runs is set for a scheduled job or a one-off command.
	Runs *JobRuns
	// Former are the tasks of removed services that had the same name.
	Former []*api.Task
	// Commands are the tasks of the one-off commands of a fenced service. None of its tasks starts beside them.
	Commands []*api.Task
	// Nodes maps IDs to nodes. It must contain the [NodesOf] all these tasks, and all nodes for the global modes.
	// A node that is missing is treated as removed.
	Nodes map[string]*api.Node
	// Cluster holds the defaults and may be nil.
	Cluster *api.Cluster
	// Began is when the current leader took over. Like the times below and the time passed to a decider, it comes from
	// the leader's monotonic clock. Timestamps in records come from whichever clock wrote them.
	Began time.Time
	// Seen holds the events that this leader has observed, by task ID.
	Seen map[string]Seen
	// NodeSince holds, by node ID, when each node entered its current state, if that was after Began.
	NodeSince map[string]time.Time
	// DrainSince holds, by node ID, when each node was drained, if that was after Began.
	DrainSince map[string]time.Time
	// Occupied reports whether tasks of replicated services or of jobs still run on a node. Only global services need it.
	Occupied func(nodeID string) bool
	// Traffic returns what the routers have counted for a task. It is nil if the service has no routes.
	Traffic func(taskID string) Traffic
	// Responses returns the recent responses of the service's routes. It is nil unless they can fail a rollout.
	Responses func() []*skepv1.RouteResponses
	// SiblingRestarts reports whether an update of another service in the stack may be why the routes fail. It may be nil.
	SiblingRestarts func() bool
	// Routed is false for a task that serves while a node may not route to it yet. The caller bounds that time, and decides
	// again when it has ended. If it is nil, no task waits for nodes.
	Routed func(*api.Task) bool
	// Clock is the timestamp for new records; zero means the time passed to the decider.
	Clock time.Time
	// NewID generates IDs for new tasks. The same sequence of IDs gives the same plan.
	NewID func() string
	// TeamNodes are the constraints that the service's team puts on its nodes. Only the global modes need them.
	TeamNodes []string
	// Most is the number of tasks that the stack's quota allows the service; nil means unlimited.
	Most *uint64
	// MostOf returns what Most would be if the service had another spec. If it is nil, Most applies to all specs.
	MostOf func(*api.ServiceSpec) *uint64
	// Restored returns the spec that failure_action writes, and the settings that this keeps. The spec is nil if the service
	// must not return. If the function is nil, no service does.
	Restored func() (*api.ServiceSpec, []*skepv1.KeptService)
	// Headroom returns how many of the service's tasks may start now, given what still runs in its stack. It is called at
	// most once, when a task is ready to start. A nil function or a nil result means no limit.
	Headroom func() *Headroom
	// Limit bounds the number of changes to tasks; zero means no bound. A truncated plan wakes immediately (its Wake is now
	// plus a nanosecond).
	Limit int
}

// NodesOf returns the IDs of a task's node and of the target of its move. Either may name no node.
func NodesOf(t *api.Task) [2]string { return [2]string{t.GetNodeId(), workload.MoveTo(t)} }

// A Headroom is the capacity that a stack's quota leaves for the held tasks of one of its services.
type Headroom struct {
	// Tasks is how many may start.
	Tasks int
	// Passing is the number of tasks of the stack's other services that use capacity only temporarily: they are
	// stopping, or run next to the tasks that they replace.
	Passing int
	// Grace is the longest that one of them may take to stop.
	Grace time.Duration
}

// Decide returns what to do for one service of any mode at time now.
func Decide(v View, now time.Time) model.Plan {
	if v.Runs != nil {
		return decideRuns(v, now)
	}
	w := newWork(v, now)
	w.loadRollouts()
	w.admitStarted()
	w.abandonAgain()
	w.dropAbandonedAttempts()
	switch {
	case v.Service == nil:
		w.removeAll()
	case v.Service.GetSpec().GetReplicated() != nil:
		w.replicated()
	case v.Service.GetSpec().GetGlobal() != nil:
		w.global()
	case v.Service.GetSpec().GetReplicatedJob() != nil:
		w.replicatedJob()
		w.judgeJob()
	case v.Service.GetSpec().GetGlobalJob() != nil:
		w.globalJob()
		w.judgeJob()
	}
	w.passOnMounts()
	w.carryOver()
	w.reap()
	return w.plan()
}
