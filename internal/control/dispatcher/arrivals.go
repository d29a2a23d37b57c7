package dispatcher

import (
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file tracks whether the nodes route to the tasks that have become routable. It uses the same reports as the
// withdrawal of tasks, and stores nothing: a new leader waits until the nodes have programmed its first update.

const (
	// routeTimeout is how long a node may take to route to a task. After that it lags, and is not awaited until it has
	// caught up.
	routeTimeout = 30 * time.Second
	// promptReport is the delay within which a report shows that a node has caught up, even if further changes are due.
	promptReport = 5 * time.Second
)

// arrival stands for the tasks that became routable in one version, and have the same networks.
type arrival struct {
	version uint64
	began   time.Time
	waiting map[string]bool // the nodes that may not route to them yet; guarded by networks.mu
	timeout *time.Timer     // nil if no node was awaited
	done    atomic.Bool     // set once waiting is empty
}

// arrivals is what a term knows about the routable tasks. networks.mu guards the maps.
type arrivals struct {
	// byTask has the *arrival of each routable task. It has no lock, because each decision about a service reads it.
	byTask  sync.Map
	pending map[*arrival]bool
	lagging map[string]time.Time // since when, by node
	// finished has a value if an arrival was done after the last receive. It outlives the term.
	finished chan struct{}
}

// Routed reports whether a task awaits no node: all reachable Skep nodes that need its networks route to it, or lag. That
// also holds for a task that is nil, is not routable or has no network.
func (d *Dispatcher) Routed(t *api.Task) bool {
	if !needsRouting(t) {
		return true
	}
	stored, _ := d.networks.arrivals.byTask.Load(t.GetId())
	a, known := stored.(*arrival) // the caller's snapshot may be newer than the table
	return known && a.done.Load()
}

// RoutedChanged returns a channel for a single receiver. It gets a value when Routed may have become true for a task.
func (d *Dispatcher) RoutedChanged() <-chan struct{} { return d.networks.arrivals.finished }

// Lagging returns for how long each node that lags has been behind with its networks, by node ID.
func (d *Dispatcher) Lagging() map[string]time.Duration {
	n := d.networks
	n.mu.Lock()
	defer n.mu.Unlock()
	lags := make(map[string]time.Duration, len(n.arrivals.lagging))
	for id, since := range n.arrivals.lagging {
		lags[id] = time.Since(since)
	}
	return lags
}

func needsRouting(t *api.Task) bool {
	return t.GetServiceId() != "" && len(t.GetNetworks()) > 0 && workload.Routable(t)
}

// isReachable reports whether a node runs Skep, and has a session or is about to find the new leader.
func isReachable(node *api.Node) bool {
	state := node.GetStatus().GetState()
	return model.IsSkep(node.GetDescription()) && (state == api.NodeStatus_READY || state == api.NodeStatus_UNKNOWN)
}

// reset forgets all tasks and nodes. Callers hold mu.
func (as *arrivals) reset() {
	for a := range as.pending {
		a.timeout.Stop()
	}
	as.byTask.Clear()
	as.pending, as.lagging = map[*arrival]bool{}, map[string]time.Time{}
}

// lags reports whether a node has exceeded routeTimeout, and has not caught up. Callers hold mu.
func (as *arrivals) lags(nodeID string) bool { return !as.lagging[nodeID].IsZero() }

// finish marks an arrival as done. Callers hold mu.
func (as *arrivals) finish(a *arrival) {
	a.done.Store(true)
	if a.timeout != nil {
		a.timeout.Stop()
	}
	delete(as.pending, a)
	select {
	case as.finished <- struct{}{}:
	default:
	}
}

// release stops waiting for a node to route to the tasks that were routable in a version. Callers hold mu.
func (as *arrivals) release(nodeID string, version uint64) {
	for a := range as.pending {
		if a.version > version {
			continue
		}
		delete(a.waiting, nodeID)
		if len(a.waiting) == 0 {
			as.finish(a)
		}
	}
}

// trackArrivals follows the events that led to s. The streams must have been notified of them. Callers hold mu.
func (n *networks) trackArrivals(events []model.Event, s *store.Snapshot) {
	var tasks []*api.Task
	for _, e := range events {
		switch e.Table { //nolint:exhaustive // the others do not make a task routable
		case model.Tasks:
			old, _ := e.Old.(*api.Task)
			if t := s.Task(e.ID()); !needsRouting(t) {
				n.arrivals.byTask.Delete(e.ID())
			} else if !needsRouting(old) {
				tasks = append(tasks, t)
			}
		case model.Nodes:
			if !isReachable(s.Node(e.ID())) {
				delete(n.arrivals.lagging, e.ID())
				n.arrivals.release(e.ID(), n.version)
			}
		}
	}
	n.arrive(tasks, s)
}

// restartArrivals waits for all routable tasks, because only the previous leader knew which nodes route to them. Callers
// hold mu.
func (n *networks) restartArrivals(s *store.Snapshot) {
	n.arrivals.reset()
	var tasks []*api.Task
	for t := range s.Tasks() {
		if needsRouting(t) {
			tasks = append(tasks, t)
		}
	}
	n.arrive(tasks, s)
}

// arrive begins to wait for the nodes to route to some tasks. Callers hold mu.
func (n *networks) arrive(tasks []*api.Task, s *store.Snapshot) {
	if len(tasks) == 0 {
		return
	}
	byNetworks := map[string]*arrival{}
	for _, t := range tasks {
		key := networksKey(t)
		if byNetworks[key] == nil {
			byNetworks[key] = n.newArrival(t, s)
		}
		n.arrivals.byTask.Store(t.GetId(), byNetworks[key])
	}
	for _, a := range byNetworks {
		if len(a.waiting) == 0 {
			n.arrivals.finish(a)
			continue
		}
		a.timeout = time.AfterFunc(routeTimeout, func() { n.expireArrival(a) })
		n.arrivals.pending[a] = true
	}
}

// networksKey returns a key for the networks of a task.
func networksKey(t *api.Task) string {
	ids := make([]string, 0, len(t.GetNetworks()))
	for _, a := range t.GetNetworks() {
		ids = append(ids, a.GetNetwork().GetId())
	}
	return strings.Join(ids, ",")
}

// newArrival returns an arrival that waits for the nodes which need the networks of a task. Callers hold mu.
func (n *networks) newArrival(t *api.Task, s *store.Snapshot) *arrival {
	a := &arrival{version: n.version, began: time.Now(), waiting: map[string]bool{}}
	for id := range n.table.Audience(t.GetId()) {
		w := n.watchers[id]
		willReport := w == nil || len(w.keys) > 0 // a new stream begins with a complete update
		if willReport && isReachable(s.Node(id)) && !n.arrivals.lags(id) {
			a.waiting[id] = true
		}
	}
	return a
}

// expireArrival marks the nodes that an arrival still waits for as lagging, and stops waiting for them for any task.
func (n *networks) expireArrival(a *arrival) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.arrivals.pending[a] { // it is done, or the term has ended
		return
	}
	for id := range maps.Clone(a.waiting) {
		n.d.cfg.Log.Warn("node is behind with its networks, rollouts continue without it", slog.String("node_id", id))
		n.arrivals.lagging[id] = a.began
		n.arrivals.release(id, n.version)
	}
}

// noteArrived records that a node routes to the tasks of its acknowledged version. It must be called before the marks of
// that version are removed. Callers hold mu.
func (n *networks) noteArrived(w *watcher) {
	n.arrivals.release(w.nodeID, w.acked)
	hasAll := len(w.keys) == 0 && (len(w.marks) == 0 || w.marks[len(w.marks)-1].version <= w.acked)
	isPrompt := len(w.marks) > 0 && w.marks[0].version <= w.acked && time.Since(w.marks[0].due) < promptReport
	if hasAll || isPrompt {
		delete(n.arrivals.lagging, w.nodeID)
	}
}
