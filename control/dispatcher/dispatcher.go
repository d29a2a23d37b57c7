// Package dispatcher is the leader's side of all nodes: it registers their sessions, tells
// them what they shall run, and takes in what they observed.
//
// One goroutine, Run, follows the state and hands changes to the sessions they concern, so
// the cost of a change does not grow with the number of nodes; another writes what nodes
// report, as many reports at once as came in while the last write was in flight. Who runs
// what is decided in control/manager.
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
	"github.com/skep-dev/skep/control/replica"
	"github.com/skep-dev/skep/core/logins"
	"github.com/skep-dev/skep/core/model"
)

// Config is what a Dispatcher works with; all fields are required but Addr, FormerLeader, Secret and Registerer.
type Config struct {
	State replica.State
	// Members returns the managers, for nodes to know whom they can talk to.
	Members func() []*api.RaftMember
	// MembersChanged returns a channel that is closed when Members may return others.
	MembersChanged func() <-chan struct{}
	// NodeID is this manager's, noted in what it applies.
	NodeID string
	// Addr is the IP address at which others reach this manager; "" takes that of Members.
	Addr string
	// FormerLeader returns the node that led before this one, or "".
	FormerLeader func() string
	// Caller says which node makes a call, and from which address.
	Caller func(ctx context.Context) (nodeID, addr string, err error)
	// Secret asks the driver of a secret for what a task gets, and whether the node's other
	// tasks may get the same. Nil means that there are no drivers.
	Secret     func(ctx context.Context, secret *api.Secret, task *api.Task) (data []byte, reuse bool, err error)
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

const (
	// graceFactor is the number of periods without a heartbeat after which a node is lost.
	graceFactor = 3
	// beatsApart is how far apart heartbeats are on average at least: with more than 4,000 nodes they come less
	// often than the swarm asks. A connection that breaks tells sooner that a node is lost.
	beatsApart = 500 * time.Microsecond
	// The leader sends sendBurst messages with changes of assignments at once, or one for each node if these are more, and
	// then one every sendsApart. A message and its answer cost as much as placing a task, so in a long rush each node
	// gets several tasks at a time. The number of tasks is not limited.
	sendBurst  = 1000
	sendsApart = time.Millisecond
	// expireTick is how often the leader looks for silent nodes when one is about to be lost, expireMost when none is.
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

// term is one reign of this dispatcher. Its fields are guarded by Dispatcher.mu unless
// they say otherwise.
type term struct {
	ctx   context.Context //nolint:containedctx // ends the streams of the term
	nodes map[string]*node
	absent
	pending *batch
	// fed are the feeds that got something to send and were not signalled yet.
	fed map[*feed]bool
	// sends gives assignment streams their turns; it has a lock of its own.
	sends *rate.Limiter
	// wake has a value when pending is not empty.
	wake chan struct{}
	// room is closed and replaced when pending was taken.
	room chan struct{}
}

// node is what the dispatcher knows of one registered node.
type node struct {
	session  string
	heard    time.Time // when it last called
	deadline time.Time
	// via is the manager that forwards its session, "" if none does. Reprieve is until when it may look for another
	// one, although its deadline has passed.
	via      string
	reprieve time.Time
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
	return d
}

// Networks is the service that tells nodes about the swarm's networks; it works while Run
// runs.
func (d *Dispatcher) Networks() skepv1.NetworksServer { return d.networks }

// Presence is the service that nodes tell about their own absence; it works while Run runs.
func (d *Dispatcher) Presence() skepv1.PresenceServer { return &presence{d: d} }

// Run dispatches for one term of leadership, until ctx ends.
func (d *Dispatcher) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &term{
		ctx:     ctx,
		nodes:   map[string]*node{},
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
	if ctx.Err() != nil && (err == nil || model.KindOf(err) == model.Unavailable || err == ctx.Err()) { //nolint:errorlint // compared with this very context's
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

// follow hands the changes of the state to those they concern.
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
		if isLogin(e.Old) || isLogin(e.New) { // tasks may be waiting for it; people change it rarely
			for _, n := range t.nodes {
				if n.feed != nil {
					n.feed.restart()
				}
			}
		}
	case model.Services, model.Networks, model.Secrets, model.Extensions, model.Configs, model.Volumes:
	}
}

// isLogin reports whether a record holds credentials of a registry.
func isLogin(o model.Object) bool {
	r, ok := o.(*api.Resource)
	return ok && r.GetKind() == logins.Kind
}

// managers lists the managers as nodes hear of them.
func (d *Dispatcher) managers() []*api.WeightedPeer {
	members := d.cfg.Members()
	out := make([]*api.WeightedPeer, 0, len(members))
	for _, m := range members {
		out = append(out, &api.WeightedPeer{Peer: &api.Peer{NodeId: m.GetNodeId(), Addr: m.GetAddr()}, Weight: 10})
	}
	return out
}
