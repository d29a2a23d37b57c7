package dispatcher

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/routemap"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netmap"
	"github.com/skep-dev/skep/internal/core/store"
)

// networks sends nodes the network state that they need, and tracks what they have programmed.
// It implements skepv1.NetworksServer during a term.
type networks struct {
	skepv1.UnimplementedNetworksServer

	d *Dispatcher

	mu sync.Mutex
	// table is nil while not leading. The rest belongs to the same term.
	table    *netmap.Map
	routes   *routemap.Map
	version  uint64 // of table and routes
	watchers map[string]*watcher
	leaving  map[string]*leaving    // by task
	down     map[string]*time.Timer // by node; see watchOutage
	checks   map[string]*check      // by id
	uptake   uptake
	arrivals arrivals
	changed  chan struct{} // closed when a condition of await may have changed; nil without waiters
}

// watcher is one open stream. What waits for it is bounded by the records of its networks.
type watcher struct {
	nodeID    string
	keys      map[netmap.Key]bool
	withdrawn []string
	checks    []string // IDs of checks not yet sent
	acked     uint64
	// routes is set if the node's routes may differ from routed. routesSent is the version of its router's last update.
	routes     bool
	routed     routemap.Sent
	routesSent uint64
	draining   []string // tasks to announce in NetworkUpdate.draining
	// dirty is when keys became non-empty; marks are the updates that were sent but not yet acknowledged.
	dirty time.Time
	marks []mark
	wake  chan struct{} // signaled when there is something to send
}

// mark is an update that was sent: its version, and since when it had been due.
type mark struct {
	version uint64
	due     time.Time
}

// leaving is a task that is about to stop, and the nodes that may still route connections to it.
type leaving struct {
	nodeID  string
	version uint64
	waiting map[string]bool
	// draining is set once a router has reported requests in flight to it.
	draining bool
	// serviceID is the task's service. replaced is unset if the task is being removed, so that no other task waits for it.
	serviceID string
	replaced  bool
	began     time.Time
	// overdue is set once it has been draining for unservedDrain.
	overdue bool
}

func (w *watcher) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// follow maintains the table for one term.
func (n *networks) follow(ctx context.Context, cursor *replica.Cursor) error {
	n.begin(cursor)
	defer n.end()
	for {
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return nil // the term ended
		}
		if reset {
			n.begin(cursor)
			continue
		}
		n.apply(events, cursor.Snapshot())
	}
}

// begin rebuilds the table and ends the open streams, whose state is now stale.
func (n *networks) begin(cursor *replica.Cursor) {
	s := cursor.Snapshot()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.watchers {
		w.keys = nil
		w.signal()
	}
	n.table, n.version = netmap.New(s), s.Index()
	// Only the previous leader knew what the nodes have programmed.
	n.uptake = uptake{}
	n.keysChanged(n.table.Rekey())
	n.wakeTaken()
	n.watchers, n.leaving, n.checks = map[string]*watcher{}, map[string]*leaving{}, map[string]*check{}
	n.forgetOutages()
	for node := range s.Nodes() {
		n.watchOutage(node.GetId(), node)
	}
	var routed routemap.Changes
	n.routes, routed = routemap.New(s)
	n.routesChanged(routed)
	n.restartArrivals(s)
	for t := range s.Tasks() {
		if n.table.ToStop(t.GetId()) {
			n.leave(t) // acknowledgements sent to the previous leader are unknown
		}
	}
}

func (n *networks) end() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forgetOutages()
	n.table, n.routes, n.watchers, n.leaving, n.checks = nil, nil, nil, nil, nil
	n.arrivals.reset()
}

// apply applies events to the table and wakes the affected streams.
func (n *networks) apply(events []model.Event, s *store.Snapshot) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.version = s.Index()
	defer n.wakeTaken()
	for _, e := range events {
		notices := n.table.Apply(e)
		switch e.Table { //nolint:exhaustive // the others have no keys
		case model.Clusters:
			n.keysChanged(notices)
		case model.Nodes:
			n.nodeChanged(e.ID())
			node, _ := e.New.(*api.Node)
			n.watchOutage(e.ID(), node)
		}
		n.notify(notices)
		if e.Table != model.Tasks {
			continue
		}
		if t, ok := e.New.(*api.Task); ok && n.table.ToStop(e.ID()) {
			n.leave(t)
		} else {
			delete(n.leaving, e.ID())
		}
	}
	changes := n.routes.Apply(s, events)
	n.routesChanged(changes)
	n.trackArrivals(events, s)
	if len(changes.Ports) > 0 { // a route may have lost its last task
		for id, l := range n.leaving {
			n.cutDrain(id, l)
		}
	}
}

// notify wakes the streams that must send the records in notices. Callers hold mu.
func (n *networks) notify(notices []netmap.Notice) {
	for _, notice := range notices {
		if w := n.watchers[notice.NodeID]; w != nil && w.keys != nil {
			if len(w.keys) == 0 {
				w.dirty = time.Now()
			}
			w.keys[notice.Key] = true
			w.signal()
		}
	}
}

// leave begins the withdrawal of a task that is about to stop. It also waits for nodes whose daemons
// are restarting or paused, because they route connections to the task until they are back. It does
// not wait for a node that is already down or lags, so such a node delays only the tasks that were stopping
// when it became unresponsive. Callers hold mu.
func (n *networks) leave(t *api.Task) {
	taskID, replaced := t.GetId(), t.GetDesiredState() < api.TaskState_REMOVE
	if l := n.leaving[taskID]; l != nil {
		l.replaced = replaced
		return
	}
	l := &leaving{
		nodeID: n.table.NodeOf(taskID), version: n.version, waiting: map[string]bool{},
		serviceID: t.GetServiceId(), replaced: replaced, began: time.Now(),
	}
	for id := range n.table.Audience(taskID) {
		reports := n.watchers[id] != nil || n.table.Reports(id)
		if reports && !n.arrivals.lags(id) {
			l.waiting[id] = true
		}
	}
	n.leaving[taskID] = l
	n.settle(taskID, l)
}

// settle notifies the task's node once all nodes have withdrawn the task. Callers hold mu.
func (n *networks) settle(taskID string, l *leaving) {
	if len(l.waiting) > 0 {
		return
	}
	if w := n.watchers[l.nodeID]; w != nil {
		w.withdrawn = append(w.withdrawn, taskID)
		w.signal()
	}
}

// Watch streams what concerns the calling node.
func (n *networks) Watch(req *skepv1.WatchNetworksRequest, stream skepv1.Networks_WatchServer) error {
	ctx := stream.Context()
	nodeID, _, err := n.d.cfg.Caller(ctx)
	if err != nil {
		return err
	}
	t, session, err := n.d.check(nodeID, req.GetSessionId())
	if err != nil {
		return err
	}
	w, u, sent := n.open(nodeID)
	if w == nil {
		return errStopped()
	}
	defer n.close(w)
	for {
		if err := stream.Send(u); err != nil {
			return err
		}
		for u = nil; u == nil; {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-t.ctx.Done():
				return errStopped()
			case <-session.ended:
				return status.Error(codes.Aborted, "node must disconnect")
			case <-w.wake:
			}
			var open bool
			u, open = n.take(w, sent)
			if !open {
				return status.Error(codes.Aborted, "the node's network configuration must be sent again")
			}
		}
	}
}

// open registers a watcher and returns its first update; nil while not leading.
func (n *networks) open(nodeID string) (*watcher, *skepv1.NetworkUpdate, *netmap.Sent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.table == nil {
		return nil, nil, nil
	}
	w := &watcher{nodeID: nodeID, keys: map[netmap.Key]bool{}, wake: make(chan struct{}, 1)}
	u, sent := n.table.Complete(nodeID)
	u.Version, w.routesSent = n.version, n.version
	n.routes.Append(u, nodeID, &w.routed)
	for _, id := range n.table.LeavingOn(nodeID) {
		if l := n.leaving[id]; l == nil || len(l.waiting) == 0 {
			u.Withdrawn = append(u.Withdrawn, id)
		} else if l.draining {
			u.Draining = append(u.Draining, id)
		}
	}
	if old := n.watchers[nodeID]; old != nil {
		old.keys = nil
		old.signal()
	}
	n.watchers[nodeID] = w
	return w, u, sent
}

// take returns a watcher's pending update, or nil if there is none. open is false if the watcher is stale.
func (n *networks) take(w *watcher, sent *netmap.Sent) (u *skepv1.NetworkUpdate, open bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w.keys == nil || n.watchers[w.nodeID] != w {
		return nil, false
	}
	routed := new(skepv1.NetworkUpdate)
	if w.routes {
		w.routes = false
		if n.routes.Append(routed, w.nodeID, &w.routed); routed.GetRouter() != nil {
			w.routesSent = n.version
		}
		n.wakeTaken()
	}
	if len(w.keys)+len(w.withdrawn)+len(w.draining)+len(w.checks) == 0 && routed.GetRouter() == nil && routed.GetRouted() == nil {
		return nil, true
	}
	if len(w.keys) > 0 {
		w.marks = append(w.marks, mark{n.version, w.dirty})
	}
	keys := make([]netmap.Key, 0, len(w.keys))
	for k := range w.keys {
		keys = append(keys, k)
	}
	u = n.table.Update(w.nodeID, sent, keys)
	u.Version, u.Withdrawn, u.Draining, u.Router, u.Routed = n.version, w.withdrawn, w.draining, routed.GetRouter(), routed.GetRouted()
	w.keys, w.withdrawn, w.draining = map[netmap.Key]bool{}, nil, nil
	u.Check = n.order(w)
	return u, true
}

// close unregisters a watcher, and stops waiting for its check results.
func (n *networks) close(w *watcher) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.watchers[w.nodeID] != w {
		return
	}
	delete(n.watchers, w.nodeID)
	n.abandon(w.nodeID)
	n.wakeTaken()
}

// left records that a node has stopped routing to the tasks that were withdrawn up to version, except for the busy ones
// that may still drain. Callers hold mu.
func (n *networks) left(nodeID string, version uint64, busy []string) {
	for id, l := range n.leaving {
		if l.waiting[nodeID] && version >= l.version && (!slices.Contains(busy, id) || n.prolongsOutage(l)) {
			delete(l.waiting, nodeID)
			n.settle(id, l)
		}
	}
}

// Programmed notes what a node has programmed.
func (n *networks) Programmed(ctx context.Context, req *skepv1.ProgrammedRequest) (*skepv1.ProgrammedResponse, error) {
	nodeID, _, err := n.d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	if _, _, err := n.d.check(nodeID, req.GetSessionId()); err != nil {
		return nil, err
	}
	if req.GetError() != "" {
		n.d.cfg.Log.Warn("node could not program its networks", slog.String("node_id", nodeID), slog.Any("error", errors.New(req.GetError())))
	}
	n.programmed(nodeID, req)
	return new(skepv1.ProgrammedResponse), n.recordPorts(ctx, nodeID, req.GetExposedPorts())
}

func (n *networks) programmed(nodeID string, req *skepv1.ProgrammedRequest) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.d.metrics.repairs.Add(float64(req.GetRepaired()))
	w := n.watchers[nodeID]
	if w == nil || req.GetVersion() == 0 || req.GetVersion() < w.acked {
		return
	}
	w.acked = req.GetVersion()
	n.noteArrived(w)
	for len(w.marks) > 0 && w.marks[0].version <= w.acked {
		n.d.metrics.convergence.Observe(time.Since(w.marks[0].due).Seconds())
		w.marks = w.marks[1:]
	}
	n.keysProgrammed(nodeID, w.acked)
	n.markDraining(nodeID, req.GetBusyTasks())
	n.left(nodeID, w.acked, req.GetBusyTasks())
	n.wakeTaken()
}
