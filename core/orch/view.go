package orch

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// View is all that a decider may look at. It is not changed.
type View struct {
	// ServiceID names the service, also once it is gone.
	ServiceID string
	// Service is nil when it was removed.
	Service *api.Service
	// Tasks are all tasks of the service, in any order.
	Tasks []*api.Task
	// Former are the tasks of removed services that had this one's name.
	Former []*api.Task
	// Nodes by id. Needed are the nodes that Tasks and Former are on; for the global modes, all.
	// A node that is missing here does not exist.
	Nodes map[string]*api.Node
	// Cluster holds the defaults and may be nil.
	Cluster *api.Cluster
	// Began is when the leader that decides began to. This and the times that follow are by
	// its own clock, which never jumps, as is the time that a decider is given; stamps in
	// records are of whatever clock wrote them.
	Began time.Time
	// Seen says by task id what this leader saw happen.
	Seen map[string]Seen
	// NodeSince says by id since when nodes are there, silent or lost, if that changed since
	// Began.
	NodeSince map[string]time.Time
	// Clock is the time to write on new records; zero means the time that decides.
	Clock time.Time
	// NewID makes ids for new tasks. The same sequence of ids gives the same plan.
	NewID func() string
	// Most is how many tasks the limits of the service's stack leave room for; nil for any number.
	Most *uint64
	// Turn says what of the service may start now, beside what still runs in its stack. It is asked at most once, when
	// something is to start. Nil, or an answer of nil, means anything.
	Turn func() *Turn
	// Limit bounds the number of changes; zero means no bound. A plan that was cut
	// short wakes at once (its Wake is now plus a nanosecond).
	Limit int
}

// A Turn is what the limits of a stack leave for tasks of one of its services that are held back.
type Turn struct {
	// Tasks is how many may start.
	Tasks int
	// Passing is how many tasks of the stack's other services are in the way for a while only: they are told to stop, or
	// run beside those that they replace.
	Passing int
	// Grace is the longest that one of them may take to stop.
	Grace time.Duration
}

// Decide returns what to do for one service of any mode at time now.
func Decide(v View, now time.Time) model.Plan {
	w := newWork(v, now)
	switch {
	case v.Service == nil:
		w.removeAll()
	case v.Service.GetSpec().GetReplicated() != nil:
		w.replicated()
	case v.Service.GetSpec().GetGlobal() != nil:
		w.global()
	case v.Service.GetSpec().GetReplicatedJob() != nil:
		w.replicatedJob()
	case v.Service.GetSpec().GetGlobalJob() != nil:
		w.globalJob()
	}
	w.reap()
	return w.plan()
}
