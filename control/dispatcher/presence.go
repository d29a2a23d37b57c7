package dispatcher

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/orch"
	"github.com/skep-dev/skep/core/store"
	"github.com/skep-dev/skep/platform/wire"
)

const (
	// restartPatience is how long a daemon that stops on purpose may take to be back: as long as
	// an upgrade and the start of a slow machine's daemon take.
	restartPatience = 40 * time.Second
	// fewest and more than half of the nodes have to fall silent together for that to be no
	// reason to replace what they run.
	fewest = 3
	// fenceLease is how long fenced tasks run on when no manager hears of their node: as long
	// as its daemon may take to restart.
	fenceLease = restartPatience
	// leaseMargin is waited after a lease: the two machines' clocks do not run at the same speed,
	// and killing takes time.
	leaseMargin = 5 * time.Second
	// aloneFor is how long some of them may stay away once most are back.
	aloneFor = time.Minute
)

// The status messages of nodes that are not there.
const (
	failureMessage = "heartbeat failure"
	restartMessage = "its daemon restarts, and its containers run on"
	overdueMessage = "its daemon stopped and is not back in time"
	stoppedMessage = "its daemon stopped, and its containers with it"
	unfoundMessage = `heartbeat failure for node in "unknown" state`
)

// absent are the nodes without a session that may come back soon. All times are this leader's
// own: the next one waits anew.
type absent struct {
	// away are those whose daemons stopped on purpose, and when they should be back.
	away map[string]time.Time
	// held are those that fell silent together with most others, and when they were last heard. That is zero if it
	// was before this leader began.
	held map[string]time.Time
	// leases says of nodes that end their fenced tasks by themselves by when they have, unless
	// they are heard again. Also of those that are there.
	leases map[string]time.Time
	// most is when most nodes were last silent.
	most time.Time
}

// absentIn returns what a new leader knows of absent nodes.
func absentIn(view *store.Snapshot, now time.Time) absent {
	a := absent{away: map[string]time.Time{}, held: map[string]time.Time{}, leases: map[string]time.Time{}, most: now}
	for n := range view.Nodes() {
		a.relyOn(n.GetId(), n.GetDescription(), now)
		switch {
		case n.GetStatus().GetState() == api.NodeStatus_DISCONNECTED:
			a.away[n.GetId()] = now.Add(restartPatience)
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

// relyOn notes whether a node that describes itself so ends its fenced tasks by itself. Whatever
// lease it has was granted before now, perhaps by another leader.
func (a *absent) relyOn(id string, description *api.NodeDescription, now time.Time) {
	if description.GetEngine().GetLabels()[model.LeaseLabel] != "true" {
		delete(a.leases, id)
		return
	}
	a.leases[id] = now.Add(fenceLease + leaseMargin)
}

// expireLeases says of silent nodes whose leases are over that their fenced tasks have stopped.
// Callers hold Dispatcher.mu.
func (t *term) expireLeases(view *store.Snapshot, now time.Time) {
	for id, over := range t.leases {
		if now.Before(over) || t.nodes[id] != nil || t.pending.nodes[id] != nil {
			continue
		}
		s := view.Node(id).GetStatus()
		if s.GetState() != api.NodeStatus_DOWN {
			continue
		}
		delete(t.leases, id)
		if !strings.HasSuffix(s.GetMessage(), orch.LeasesOver) {
			t.pending.node(id, &nodeReport{state: api.NodeStatus_DOWN, message: s.GetMessage() + orch.LeasesOver})
			t.wakeWriter()
		}
	}
}

func drained(view *store.Snapshot, id string) bool {
	return view.Node(id).GetSpec().GetAvailability() == api.NodeSpec_DRAIN
}

// silent reports whether a node has not been heard for half of its grace: nodes that were cut off at one moment are not
// lost at one moment.
func (n *node) silent(now time.Time) bool { return now.Sub(n.heard) > n.deadline.Sub(n.heard)/2 }

// mostSilent reports whether most nodes are silent; missing ones were not heard at all. Drained nodes do not count, and
// neither do those that were last heard before a time: their silence has another cause.
func (t *term) mostSilent(view *store.Snapshot, now, since time.Time, missing []string) bool {
	var silent, all int
	count := func(id string, isSilent bool) {
		if drained(view, id) {
			return
		}
		if all++; isSilent {
			silent++
		}
	}
	for id, n := range t.nodes {
		count(id, n.silent(now))
	}
	for id, heard := range t.held {
		if !heard.Before(since) {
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

// expiredNodes returns the nodes whose deadline has passed. A node whose session went through a manager that has
// fallen silent too may be healthy, so it first gets the time to find another manager.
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
func (t *term) lose(id, message string) {
	delete(t.away, id)
	t.pending.node(id, &nodeReport{state: api.NodeStatus_DOWN, message: message})
	t.wakeWriter()
}

// hold reports that a node is down together with most others. Callers hold Dispatcher.mu.
func (t *term) hold(id string, heard time.Time) {
	t.held[id] = heard
	t.lose(id, orch.HeldMessage)
}

// expire marks nodes down whose heartbeats have stopped. Time in which this process did not run (a paused
// machine, a stopped process) is nobody's silence: heartbeats could not be heard then.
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

// expireNow looks at all nodes once, after a time in which none could be heard. It returns when the first
// of those that are there would be lost.
func (d *Dispatcher) expireNow(t *term, now time.Time, stalled time.Duration) (next time.Time) {
	view := d.cfg.State.View()
	d.mu.Lock()
	defer d.mu.Unlock()
	t.expireLeases(view, now)
	next = now.Add(expireMost)
	for _, n := range t.nodes {
		unheard := max(0, min(stalled, now.Sub(n.heard))) // a node may have been heard after the stall
		n.heard, n.deadline = n.heard.Add(unheard), n.deadline.Add(unheard)
	}
	expired := t.expiredNodes(now)
	since := now
	for _, id := range expired {
		since = model.Earlier(since, t.nodes[id].heard.Add(-d.grace(d.period())))
	}
	most := len(expired) > 0 && t.mostSilent(view, now, since, nil)
	for _, id := range expired {
		n := t.nodes[id]
		d.endSession(t, id, n)
		if most && !drained(view, id) {
			t.hold(id, n.heard)
		} else {
			t.lose(id, failureMessage)
		}
		d.cfg.Log.Warn("node lost", slog.String("node_id", id), slog.Bool("with_most_others", most))
	}
	for _, n := range t.nodes {
		next = model.Earlier(next, n.deadline)
	}
	for id, back := range t.away {
		if back = back.Add(stalled); now.Before(back) {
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
			message := failureMessage
			if strings.HasSuffix(view.Node(id).GetStatus().GetMessage(), orch.LeasesOver) {
				message += orch.LeasesOver
			}
			t.lose(id, message)
			d.cfg.Log.Warn("node lost: most others came back, but not this one", slog.String("node_id", id))
		}
		clear(t.held)
	}
	return next
}

// endSession ends what a node has open. Callers hold mu.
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

// downUnknown marks nodes down that did not come to this leader.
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
			t.lose(id, unfoundMessage) // given up by --force-new-cluster, so its silence says nothing about the network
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

// Leave notes that the calling node's daemon stops on purpose, before it answers.
func (p *presence) Leave(ctx context.Context, req *skepv1.LeaveRequest) (*skepv1.LeaveResponse, error) {
	d := p.d
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	t, n, err := d.check(nodeID, req.GetSessionId())
	if err != nil {
		return nil, err
	}
	patience := restartPatience
	report := &nodeReport{state: api.NodeStatus_DISCONNECTED, message: restartMessage}
	if req.GetContainersStop() {
		patience, report = 0, &nodeReport{state: api.NodeStatus_DOWN, message: stoppedMessage}
	}
	d.mu.Lock()
	if t.nodes[nodeID] == n {
		d.endSession(t, nodeID, n)
		if patience > 0 {
			t.away[nodeID] = time.Now().Add(patience)
		}
	}
	d.mu.Unlock()
	if err := d.reportAndWait(ctx, t, nodeID, report); err != nil {
		return nil, err
	}
	d.cfg.Log.Info("a node's daemon stops", slog.String("node_id", nodeID), slog.Bool("containers_stop", req.GetContainersStop()))
	return &skepv1.LeaveResponse{Patience: durationpb.New(patience)}, nil
}

// Lease gives the calling node's fenced tasks time.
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
	// Later than the node's own end of the lease, which it counts from before its call. A node
	// that has just begun to keep leases says so in its next description.
	if _, kept := t.leases[nodeID]; kept {
		t.leases[nodeID] = time.Now().Add(fenceLease + leaseMargin)
	}
	return &skepv1.LeaseResponse{Lease: durationpb.New(fenceLease)}, nil
}
