package dispatcher

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/https/routemap"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// unservedDrain is how long a stopping task waits for requests in flight while no other task serves its routes, and new
// requests are therefore held. With the moment for which its node lingers, it gets its signal within 3 s.
const unservedDrain = 2500 * time.Millisecond

// routesChanged wakes the streams that a change of the routers' configuration concerns, and opens closed networks to
// the routers. Callers hold mu.
func (n *networks) routesChanged(c routemap.Changes) {
	for id, ports := range c.Ports {
		n.notify(n.table.AdmitRouters(id, ports))
	}
	for id := range c.Nodes {
		if w := n.watchers[id]; w != nil {
			w.routes = true
			w.signal()
		}
	}
}

// markDraining extends the wait of the tasks that a node's router still has requests in flight to. Callers hold mu.
func (n *networks) markDraining(nodeID string, taskIDs []string) {
	for _, id := range taskIDs {
		if l := n.leaving[id]; l != nil && l.waiting[nodeID] && !l.draining {
			l.draining = true
			time.AfterFunc(unservedDrain-time.Since(l.began), func() { n.markOverdue(id, l) })
			if own := n.watchers[l.nodeID]; own != nil {
				own.draining = append(own.draining, id)
				own.signal()
			}
		}
	}
}

func (n *networks) markOverdue(taskID string, l *leaving) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leaving[taskID] == l { // otherwise the task has stopped, or the term has ended
		l.overdue = true
		n.cutDrain(taskID, l)
	}
}

// prolongsOutage reports whether a task must no longer wait for its requests in flight. Callers hold mu.
func (n *networks) prolongsOutage(l *leaving) bool {
	return l.overdue && l.replaced && n.routes.Unserved(l.serviceID)
}

// cutDrain stops waiting for the requests in flight to a task that prolongs an outage. The routers keep them open, so
// the task can finish them within its grace period. It still waits for nodes that may send new ones. Callers hold mu.
func (n *networks) cutDrain(taskID string, l *leaving) {
	if len(l.waiting) == 0 || !n.prolongsOutage(l) {
		return
	}
	maps.DeleteFunc(l.waiting, func(nodeID string, _ bool) bool {
		w := n.watchers[nodeID]
		return w != nil && w.acked >= l.version
	})
	n.settle(taskID, l)
}

// AwaitRouters blocks until the routers of all nodes that are not down serve the state of a raft index, or returns ctx's
// error. It keeps waiting while this manager is not the leader.
func (d *Dispatcher) AwaitRouters(ctx context.Context, index uint64) error {
	n := d.networks
	return n.await(ctx, func() bool {
		for id := range n.routes.RoutingNodes() {
			if n.routerIsBehind(id, index) {
				return false
			}
		}
		return n.version >= index
	})
}

// ConfirmRouters is AwaitRouters, but when ctx is done, it returns the IDs of the nodes that it was still waiting for. It
// fails if this manager is no longer the leader.
func (d *Dispatcher) ConfirmRouters(ctx context.Context, index uint64) (behind []string, err error) {
	if d.AwaitRouters(ctx, index) == nil {
		return nil, nil
	}
	n := d.networks
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.table == nil {
		return nil, errStopped()
	}
	for id := range n.routes.RoutingNodes() {
		if n.version < index || n.routerIsBehind(id, index) {
			behind = append(behind, id)
		}
	}
	return behind, nil
}

// routerIsBehind reports whether a node's router may serve an earlier state than that of a raft index. Callers hold mu.
func (n *networks) routerIsBehind(nodeID string, index uint64) bool {
	w := n.watchers[nodeID]
	if w == nil { // it keeps serving while its daemon restarts or looks for the new leader
		return n.table.Reports(nodeID)
	}
	return w.routes || w.acked < min(w.routesSent, index)
}

// recordPorts stores the ports that the images of a node's tasks expose. They are kept with the tasks, so that a new
// leader can route to them at once.
func (n *networks) recordPorts(ctx context.Context, nodeID string, ports map[string]uint32) error {
	if len(ports) == 0 {
		return nil
	}
	_, err := n.d.cfg.State.Update(ctx, func(tx *store.Tx) error {
		for _, id := range slices.Sorted(maps.Keys(ports)) {
			t := tx.Snapshot().Task(id)
			if _, known := t.GetAnnotations().GetLabels()[routespec.ExposedPortLabel]; known || t.GetNodeId() != nodeID {
				continue
			}
			t = model.Clone(t)
			t.Annotations = cmp.Or(t.GetAnnotations(), new(api.Annotations))
			versions.SetLabel(t.GetAnnotations(), routespec.ExposedPortLabel, strconv.FormatUint(uint64(ports[id]), 10))
			if err := tx.Update(t); err != nil {
				return err
			}
		}
		return nil
	})
	return wire.ToStatus(err)
}
