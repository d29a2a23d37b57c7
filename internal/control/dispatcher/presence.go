package dispatcher

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// restartGracePeriod is the time allowed for a planned daemon restart: enough for an upgrade and
	// startup on a slow host.
	restartGracePeriod = nodespec.FenceLease
	// fewest is the minimum size of a mass outage. If at least this many nodes, and more than half of
	// all, become unresponsive together, their tasks are not rescheduled.
	fewest = 3
	// aloneFor is how long the remaining nodes of a mass outage may stay away once most are back.
	aloneFor = time.Minute
)

// Status messages of absent nodes.
const (
	failureMessage = "heartbeat failure"
	restartMessage = "its daemon restarts, and its containers run on"
	overdueMessage = "its daemon stopped and is not back in time"
	stoppedMessage = "its daemon stopped, and its containers with it"
	unfoundMessage = `heartbeat failure for node in "unknown" state`
)

// absent tracks the nodes without a session that may return soon. All times are local to this
// leader; a new leader restarts the timeouts.
type absent struct {
	// away holds the nodes in a planned daemon restart, and their deadlines.
	away map[string]time.Time
	// held holds the nodes lost in a mass outage, and their last contact, which is zero if it was before
	// this term.
	held map[string]time.Time
	// leases holds, for each node that stops its fenced tasks by itself, the time by which it will have
	// done so unless it renews the lease. It includes connected nodes.
	leases map[string]time.Time
	// most is the last time that most nodes were unresponsive.
	most time.Time
}

// absentIn returns what a new leader knows of absent nodes.
func absentIn(view *store.Snapshot, now time.Time) absent {
	a := absent{away: map[string]time.Time{}, held: map[string]time.Time{}, leases: map[string]time.Time{}, most: now}
	for n := range view.Nodes() {
		a.relyOn(n.GetId(), n.GetDescription(), now)
		switch {
		case n.GetStatus().GetState() == api.NodeStatus_DISCONNECTED:
			a.away[n.GetId()] = now.Add(restartGracePeriod)
		case orch.Held(n):
			a.held[n.GetId()] = time.Time{}
		}
	}
	return a
}

// found forgets that a node was absent.
func (a *absent) found(id string) {
	delete(a.away, id)
	delete(a.held, id)
}

// relyOn records whether a node, according to its description, stops its fenced tasks by itself. Any
// lease that it holds was granted before now, possibly by another leader.
func (a *absent) relyOn(id string, description *api.NodeDescription, now time.Time) {
	if description.GetEngine().GetLabels()[nodespec.LeaseLabel] != "true" {
		delete(a.leases, id)
		return
	}
	a.leases[id] = now.Add(nodespec.FenceLease + nodespec.LeaseMargin)
}

// expireLeases records, for each down node whose lease has expired, that its fenced tasks have stopped.
// Callers hold Dispatcher.mu.
func (t *term) expireLeases(view *store.Snapshot, now time.Time) {
	for id, over := range t.leases {
		if now.Before(over) || t.nodes[id] != nil || t.pending.nodes[id] != nil {
			continue
		}
		n := view.Node(id)
		if n.GetStatus().GetState() != api.NodeStatus_DOWN {
			continue
		}
		delete(t.leases, id)
		if !nodespec.LeasesExpired(n) {
			t.lose(id, n.GetStatus().GetMessage()+nodespec.LeasesOver, reason.OfNode(n).With(reason.LeasesExpired).Codes...)
		}
	}
}

func drained(view *store.Snapshot, id string) bool {
	return view.Node(id).GetSpec().GetAvailability() == api.NodeSpec_DRAIN
}

// silent reports whether a node has had no contact for half of its grace period. The lower threshold is needed
// because nodes that are cut off at the same moment expire at different times.
func (n *node) silent(now time.Time) bool { return now.Sub(n.lastSeen) > n.deadline.Sub(n.lastSeen)/2 }

// mostSilent reports whether most nodes are unresponsive; missing lists those that never connected. It ignores
// drained nodes, and held nodes whose last contact was before since, because their outage has another cause.
func (t *term) mostSilent(view *store.Snapshot, now, since time.Time, missing []string) bool {
	var silent, all int
	count := func(id string, isSilent bool) {
		if drained(view, id) {
			return
		}
		all++
		if isSilent {
			silent++
		}
	}
	for id, n := range t.nodes {
		count(id, n.silent(now))
	}
	for id, lastSeen := range t.held {
		if !lastSeen.Before(since) {
			count(id, true)
		}
	}
	for id := range t.away {
		count(id, false)
	}
	for _, id := range missing {
		count(id, true)
	}
	return silent >= fewest && 2*silent > all
}

// expiredNodes returns the nodes whose deadline has passed. A node whose session went through a manager that is
// also unresponsive may be healthy, so it first gets time to fail over to another manager.
func (t *term) expiredNodes(now time.Time) []string {
	var ids []string
	for id, n := range t.nodes {
		if now.Before(n.deadline) {
			continue
		}
		if via := t.nodes[n.via]; n.via != "" && n.via != id && (via == nil || via.silent(now)) {
			n.via, n.reprieve = "", now.Add(unknownGrace)
		}
		if !now.Before(n.reprieve) {
			ids = append(ids, id)
		}
	}
	return ids
}

// lose reports that a node is down. Callers hold Dispatcher.mu.
func (t *term) lose(id, message string, codes ...reason.Code) {
	delete(t.away, id)
	t.pending.node(id, &nodeReport{state: api.NodeStatus_DOWN, message: message, reason: reason.New(codes...)})
	t.wakeWriter()
}

// hold reports that a node is down together with most others. Callers hold Dispatcher.mu.
func (t *term) hold(id string, lastSeen time.Time) {
	t.held[id] = lastSeen
	t.lose(id, orch.HeldMessage, reason.MassOutage)
}

// expire marks nodes down whose heartbeats have stopped. Time during which this process did not run (a paused
// host, a stopped process) does not count against nodes, because it could not receive their heartbeats.
func (d *Dispatcher) expire(ctx context.Context, t *term) error {
	began := time.Now()
	var formerChecked, unknownChecked bool
	pause := expireTick
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for last := began; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			now := time.Now()
			stalled := max(0, now.Sub(last)-pause-expireTick)
			last, began = now, began.Add(stalled)
			pause = min(max(expireTick, d.expireNow(t, now, stalled).Sub(now)), expireMost)
			timer.Reset(pause)
			if !formerChecked && now.Sub(began) > d.grace(d.period())-expireMost {
				formerChecked = true
				d.downFormerLeader(t)
			}
			if !unknownChecked && now.Sub(began) > max(unknownGrace, 2*graceFactor*d.period()) {
				unknownChecked = true
				d.downUnknown(t, now)
			}
		}
	}
}

// expireNow checks all nodes once, extending their deadlines by the time this process was stalled. It
// returns the earliest deadline of a connected node, but no later than expireMost from now.
func (d *Dispatcher) expireNow(t *term, now time.Time, stalled time.Duration) (next time.Time) {
	view := d.cfg.State.View()
	d.mu.Lock()
	defer d.mu.Unlock()
	t.expireLeases(view, now)
	next = now.Add(expireMost)
	for _, n := range t.nodes {
		silence := max(0, min(stalled, now.Sub(n.lastSeen))) // a heartbeat may have arrived after the stall
		n.lastSeen, n.deadline = n.lastSeen.Add(silence), n.deadline.Add(silence)
	}
	expired := t.expiredNodes(now)
	since := now
	for _, id := range expired {
		since = model.Earlier(since, t.nodes[id].lastSeen.Add(-d.grace(d.period())))
	}
	most := len(expired) > 0 && t.mostSilent(view, now, since, nil)
	for _, id := range expired {
		n := t.nodes[id]
		d.endSession(t, id, n)
		if most && !drained(view, id) {
			t.hold(id, n.lastSeen)
		} else {
			t.lose(id, failureMessage)
		}
		d.cfg.Log.Warn("node lost", slog.String("node_id", id), slog.Bool("with_most_others", most))
	}
	for _, n := range t.nodes {
		next = model.Earlier(next, n.deadline)
	}
	for id, back := range t.away {
		back = back.Add(stalled)
		if now.Before(back) {
			t.away[id] = back
			continue
		}
		t.lose(id, overdueMessage)
		d.cfg.Log.Warn("node lost: its daemon did not come back", slog.String("node_id", id))
	}
	switch {
	case len(t.held) == 0:
	case t.mostSilent(view, now, time.Time{}, nil):
		t.most = now
	case now.Sub(t.most) >= aloneFor+stalled:
		for id := range t.held {
			if nodespec.LeasesExpired(view.Node(id)) {
				t.lose(id, failureMessage+nodespec.LeasesOver, reason.LeasesExpired)
			} else {
				t.lose(id, failureMessage)
			}
			d.cfg.Log.Warn("node lost: most others came back, but not this one", slog.String("node_id", id))
		}
		clear(t.held)
	}
	return next
}

// endSession ends a node's session and its streams. Callers hold mu.
func (d *Dispatcher) endSession(t *term, id string, n *node) {
	delete(t.nodes, id)
	n.session = ""
	n.end()
	d.metrics.sessions.Set(float64(len(t.nodes)))
}

// downFormerLeader marks the node of the former leader down if raft does not reach it either. It need not look for the
// new leader as other nodes do, so it gets the ordinary grace, of which the election has taken a part.
func (d *Dispatcher) downFormerLeader(t *term) {
	if d.cfg.FormerLeader == nil {
		return
	}
	id, view := d.cfg.FormerLeader(), d.cfg.State.View()
	unreachable := slices.ContainsFunc(d.cfg.Members(), func(m *api.RaftMember) bool {
		return m.GetNodeId() == id && m.GetStatus().GetReachability() == api.RaftMemberStatus_UNREACHABLE
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	if unreachable && t.nodes[id] == nil && view.Node(id).GetStatus().GetState() == api.NodeStatus_UNKNOWN {
		t.lose(id, failureMessage)
		d.cfg.Log.Warn("node lost: it was the leader", slog.String("node_id", id))
	}
}

// downUnknown marks nodes down that have not registered with this leader.
func (d *Dispatcher) downUnknown(t *term, now time.Time) {
	view, members := d.cfg.State.View(), d.cfg.Members()
	d.mu.Lock()
	defer d.mu.Unlock()
	var missing []string
	for node := range view.Nodes() {
		id := node.GetId()
		switch {
		case node.GetStatus().GetState() != api.NodeStatus_UNKNOWN || t.nodes[id] != nil || node.GetDescription() == nil:
		case node.GetRole() == api.NodeRole_MANAGER && !slices.ContainsFunc(members, func(m *api.RaftMember) bool { return m.GetNodeId() == id }):
			t.lose(id, unfoundMessage) // dropped by --force-new-cluster, so no evidence of a network outage
		default:
			missing = append(missing, id)
		}
	}
	most := t.mostSilent(view, now, now.Add(-d.grace(d.period())), missing)
	for _, id := range missing {
		if most && !drained(view, id) {
			t.hold(id, now)
		} else {
			t.lose(id, unfoundMessage)
		}
	}
}

// presence implements the Presence service.
type presence struct {
	skepv1.UnimplementedPresenceServer

	d *Dispatcher
}

// Leave records a planned shutdown of the calling node's daemon, and returns once that is committed. A node
// whose join has failed has no session, and withdraws instead.
func (p *presence) Leave(ctx context.Context, req *skepv1.LeaveRequest) (*skepv1.LeaveResponse, error) {
	d := p.d
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	if wire.CallerWithdraws(ctx) {
		return new(skepv1.LeaveResponse), d.cfg.Withdraw(ctx, nodeID)
	}
	t, n, err := d.check(nodeID, req.GetSessionId())
	if err != nil {
		return nil, err
	}
	gracePeriod := restartGracePeriod
	report := &nodeReport{state: api.NodeStatus_DISCONNECTED, message: restartMessage}
	if req.GetContainersStop() {
		gracePeriod, report = 0, &nodeReport{state: api.NodeStatus_DOWN, message: stoppedMessage, reason: reason.New(reason.ShutDown)}
	}
	d.mu.Lock()
	if t.nodes[nodeID] == n {
		d.endSession(t, nodeID, n)
		if gracePeriod > 0 {
			t.away[nodeID] = time.Now().Add(gracePeriod)
		}
	}
	d.mu.Unlock()
	if err := d.reportAndWait(ctx, t, nodeID, report); err != nil {
		return nil, err
	}
	d.cfg.Log.Info("node daemon is stopping", slog.String("node_id", nodeID), slog.Bool("containers_stop", req.GetContainersStop()))
	return &skepv1.LeaveResponse{Patience: durationpb.New(gracePeriod)}, nil
}

// Lease renews the lease of the calling node's fenced tasks.
func (p *presence) Lease(ctx context.Context, req *skepv1.LeaseRequest) (*skepv1.LeaseResponse, error) {
	d := p.d
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	t, _, err := d.check(nodeID, req.GetSessionId())
	if err != nil {
		return nil, err
	}
	// A leader that was paused or cut off may have a successor, which is already counting the lease down.
	if _, err := d.cfg.State.Read(ctx); err != nil {
		return nil, wire.ToStatus(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// This is later than the node's own expiry, which it counts from before the call. A node that
	// has only just enabled leases reports that in its next description.
	if _, kept := t.leases[nodeID]; kept {
		t.leases[nodeID] = time.Now().Add(nodespec.FenceLease + nodespec.LeaseMargin)
	}
	return &skepv1.LeaseResponse{Lease: durationpb.New(nodespec.FenceLease)}, nil
}
