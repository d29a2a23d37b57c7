// Package dispatcher is the leader's side of the node protocol: it registers sessions, sends
// nodes their assignments, and receives their status reports.
//
// One goroutine, Run, follows the state and routes changes to the affected sessions, so
// the cost of a change does not grow with the number of nodes. Another writes the reports,
// batching all that arrived while the previous write was in flight. Task placement is
// decided in control/manager.
package dispatcher

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
)

// Config is what a Dispatcher works with; all fields are required but Addr, FormerLeader, Secret and Registerer.
type Config struct {
	State replica.State
	// Members returns the managers that nodes can connect to.
	Members func() []*api.RaftMember
	// MembersChanged returns a channel that is closed when the result of Members may have changed.
	MembersChanged func() <-chan struct{}
	// NodeID is this manager's node ID, recorded in the task statuses that it applies.
	NodeID string
	// Addr is the IP address at which others reach this manager; "" takes that of Members.
	Addr string
	// FormerLeader returns the node that led before this one, or "".
	FormerLeader func() string
	// Caller returns the node that made a call, and its address.
	Caller func(ctx context.Context) (nodeID, addr string, err error)
	// Withdraw removes a node whose join has failed.
	Withdraw func(ctx context.Context, nodeID string) error
	// Secret fetches a secret's value for a task from its driver, and reports whether the node's
	// other tasks may reuse it. Nil means that there are no drivers.
	Secret     func(ctx context.Context, secret *api.Secret, task *api.Task) (data []byte, reuse bool, err error)
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

const (
	// graceFactor is the number of periods without a heartbeat after which a node is lost.
	graceFactor = 3
	// beatsApart is the minimum average interval between heartbeats across all nodes: above 4,000 nodes, the
	// period is longer than configured. A broken connection reveals a lost node sooner.
	beatsApart = 500 * time.Microsecond
	// Assignment updates are rate-limited to a burst of sendBurst messages, or one per node if that is more, and
	// then one every sendsApart. A message and its response cost as much as placing a task, so under sustained
	// load each node gets several tasks per message. The number of tasks is not limited.
	sendBurst  = 1000
	sendsApart = time.Millisecond
	// Node deadlines are checked every expireTick when one is about to expire, and otherwise every expireMost.
	expireTick = 250 * time.Millisecond
	expireMost = time.Second
	// unknownGrace is how long a node may take to find a new leader.
	unknownGrace = 15 * time.Second
	// maxPending bounds the reports that wait to be written; beyond it calls wait.
	maxPending = 10000
	// rateLimit registrations of one node are accepted at once, after its first, and then one
	// every ratePause: a manager that is restarted and unlocked a few times must not wait.
	rateLimit = 3
	ratePause = 3 * time.Second
)

// Dispatcher implements the Dispatcher service while Run runs. Outside of it every call
// is refused with Aborted, and nodes look for the leader.
type Dispatcher struct {
	api.UnimplementedDispatcherServer
	api.UnimplementedResourceAllocatorServer

	cfg      Config
	metrics  *metrics
	networks *networks

	mu sync.Mutex
	// term is nil while not leading.
	term *term
}

// term is the dispatcher's state for one term of leadership. Its fields are guarded by
// Dispatcher.mu unless noted otherwise.
type term struct {
	ctx   context.Context //nolint:containedctx // ends the streams of the term
	nodes map[string]*node
	// clones are the hosts that were refused, by the node ID that they have.
	clones map[string]sighting
	absent
	pending *batch
	// fed are the feeds that got something to send and were not signalled yet.
	fed map[*feed]bool
	// sends rate-limits the assignment streams; it has its own lock.
	sends *rate.Limiter
	// wake has a value when pending is not empty.
	wake chan struct{}
	// room is closed and replaced when pending was taken.
	room chan struct{}
}

// node is what the dispatcher knows of one registered node.
type node struct {
	session  string
	lastSeen time.Time // when it last called
	deadline time.Time
	// via is the manager that forwards the session, or "". reprieve extends the deadline while the node
	// fails over to another manager.
	via      string
	reprieve time.Time
	// nextBeat is when the next heartbeat is due, which closes beat if that is not nil.
	nextBeat time.Time
	beat     chan struct{}
	// streamDone is closed when the session's newest stream has ended.
	streamDone <-chan struct{}
	// registrations limits how often the node may register again.
	registrations *rate.Limiter
	// changed is closed and replaced when the session message changed.
	changed chan struct{}
	// ended is closed when the session is over.
	ended chan struct{}
	// feed is set while an assignment stream is open.
	feed *feed
}

// New returns a Dispatcher that refuses calls until Run.
func New(cfg Config) *Dispatcher {
	d := &Dispatcher{cfg: cfg, metrics: newMetrics(cfg.Registerer)}
	d.networks = &networks{d: d}
	d.networks.arrivals.finished = make(chan struct{}, 1)
	return d
}

// Networks returns the service that sends nodes the swarm's network state. It works only during Run.
func (d *Dispatcher) Networks() skepv1.NetworksServer { return d.networks }

// Presence returns the service by which nodes announce shutdowns and renew leases. It works only during Run.
func (d *Dispatcher) Presence() skepv1.PresenceServer { return &presence{d: d} }

// Run dispatches for one term of leadership, until ctx ends.
func (d *Dispatcher) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &term{
		ctx:     ctx,
		nodes:   map[string]*node{},
		clones:  map[string]sighting{},
		absent:  absentIn(d.cfg.State.View(), time.Now()),
		pending: newBatch(),
		fed:     map[*feed]bool{},
		sends:   rate.NewLimiter(rate.Every(sendsApart), sendBurst),
		wake:    make(chan struct{}, 1),
		room:    make(chan struct{}),
	}
	cursor, forNetworks := d.cfg.State.Follow(), d.cfg.State.Follow()
	if err := d.markUnknown(ctx); err != nil {
		return endOf(ctx, err)
	}
	d.mu.Lock()
	d.term = t
	d.mu.Unlock()
	defer d.close(t)
	var group sync.WaitGroup
	errs := make(chan error, 4)
	for _, loop := range []func(context.Context, *term) error{
		func(ctx context.Context, t *term) error { return d.follow(ctx, t, cursor) },
		func(ctx context.Context, _ *term) error { return d.networks.follow(ctx, forNetworks) },
		d.write,
		d.expire,
	} {
		group.Go(func() {
			errs <- loop(ctx, t)
			cancel()
		})
	}
	group.Wait()
	var first error
	for range cap(errs) {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return endOf(ctx, first)
}

// endOf turns the errors of a term that was ended into success.
func endOf(ctx context.Context, err error) error {
	//nolint:errorlint // compared with the error of this context
	if ctx.Err() != nil && (err == nil || model.KindOf(err) == model.Unavailable || err == ctx.Err()) {
		return nil
	}
	return err
}

// close ends all sessions of a term.
func (d *Dispatcher) close(t *term) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.term = nil
	for _, n := range t.nodes {
		n.end()
	}
	d.metrics.sessions.Set(0)
}

func (n *node) end() {
	select {
	case <-n.ended:
	default:
		close(n.ended)
	}
}

// changedNow wakes the session stream.
func (n *node) changedNow() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// follow routes state changes to the affected sessions.
func (d *Dispatcher) follow(ctx context.Context, t *term, cursor *replica.Cursor) error {
	for {
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return nil //nolint:nilerr // the term ended
		}
		d.mu.Lock()
		if reset {
			for _, n := range t.nodes {
				n.changedNow()
				if n.feed != nil {
					n.feed.restart()
				}
			}
		}
		for _, e := range events {
			t.deliver(e)
		}
		for f := range t.fed { // once for all tasks, so that they go in one message
			f.signal()
		}
		clear(t.fed)
		d.mu.Unlock()
	}
}

// deliver routes one change. Callers hold mu.
func (t *term) deliver(e model.Event) {
	switch e.Table {
	case model.Clusters:
		for _, n := range t.nodes {
			n.changedNow()
		}
	case model.Nodes:
		if e.Kind == model.Remove {
			t.found(e.ID())
			delete(t.leases, e.ID())
		}
		n := t.nodes[e.ID()]
		switch {
		case n == nil:
		case e.Kind == model.Remove:
			n.end()
			delete(t.nodes, e.ID())
		default:
			n.changedNow()
		}
	case model.Tasks:
		for _, o := range []model.Object{e.New, e.Old} {
			task, ok := o.(*api.Task)
			if !ok || task == nil || task.GetNodeId() == "" {
				continue
			}
			if n := t.nodes[task.GetNodeId()]; n != nil && n.feed != nil && n.feed.task(e) {
				t.fed[n.feed] = true
			}
			return // a task never changes its node
		}
	case model.Resources:
		if isLogin(e.Old) || isLogin(e.New) { // tasks may be waiting for it, and logins rarely change
			for _, n := range t.nodes {
				if n.feed != nil {
					n.feed.restart()
				}
			}
		}
	case model.Volumes:
		t.deliverVolume(e)
	case model.Services, model.Networks, model.Secrets, model.Extensions, model.Configs:
	}
}

// isLogin reports whether a record holds credentials of a registry.
func isLogin(o model.Object) bool {
	r, ok := o.(*api.Resource)
	return ok && r.GetKind() == logins.Kind
}

// managers returns the manager list that is sent to nodes.
func (d *Dispatcher) managers() []*api.WeightedPeer {
	members := d.cfg.Members()
	out := make([]*api.WeightedPeer, 0, len(members))
	for _, m := range members {
		out = append(out, &api.WeightedPeer{Peer: &api.Peer{NodeId: m.GetNodeId(), Addr: m.GetAddr()}, Weight: 10})
	}
	return out
}
