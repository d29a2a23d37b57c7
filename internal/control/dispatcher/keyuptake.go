package dispatcher

import (
	"context"

	"github.com/skep-dev/skep/internal/core/network/netmap"
)

// uptake is the last change of network keys, and the nodes that have not programmed it.
type uptake struct {
	version uint64
	waiting map[string]bool
}

// KeysApplied blocks until the nodes that were present at the last key change have programmed all network keys
// as of a state version, or returns ctx's error. It keeps waiting while this manager is not the leader.
func (d *Dispatcher) KeysApplied(ctx context.Context, version uint64) error {
	n := d.networks
	return n.await(ctx, func() bool { return n.version >= version && len(n.uptake.waiting) == 0 })
}

// await blocks until a condition holds during a term. The condition runs with mu held.
func (n *networks) await(ctx context.Context, condition func() bool) error {
	for {
		n.mu.Lock()
		done := n.table != nil && condition()
		if n.changed == nil {
			n.changed = make(chan struct{})
		}
		changed := n.changed
		n.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// wakeTaken wakes the callers that are blocked in await. Callers hold mu.
func (n *networks) wakeTaken() {
	if n.changed != nil {
		close(n.changed)
		n.changed = nil
	}
}

// keysChanged begins to wait for the nodes that a change of keys concerns. Callers hold mu.
func (n *networks) keysChanged(notices []netmap.Notice) {
	waiting := map[string]bool{}
	for _, notice := range notices {
		if notice.Key.Kind == netmap.Peer && n.table.Encrypts(notice.NodeID) {
			waiting[notice.NodeID] = true
		}
	}
	if len(waiting) > 0 {
		n.uptake = uptake{n.version, waiting}
	}
}

// keysProgrammed notes that a node has programmed a version. Callers hold mu.
func (n *networks) keysProgrammed(nodeID string, version uint64) {
	if n.uptake.waiting[nodeID] && version >= n.uptake.version {
		delete(n.uptake.waiting, nodeID)
	}
}

// nodeChanged stops waiting for a node that was removed. An unresponsive node is still waited for: it may
// return soon and its containers keep running, so peers must not use keys that it lacks. Callers hold mu.
func (n *networks) nodeChanged(nodeID string) {
	if !n.table.Knows(nodeID) {
		n.left(nodeID, n.version, nil)
		delete(n.uptake.waiting, nodeID)
	}
}
