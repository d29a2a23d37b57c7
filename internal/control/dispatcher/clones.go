package dispatcher

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Two hosts have one identity if a disk was cloned. The host with the live session keeps it. The other one remembers
// the refusal, so that it does not win the race for a session after a leader change or a restart of the first.

const (
	// heartbeatMargin is how late a heartbeat may be before another host gets its session.
	heartbeatMargin = time.Second
	// cloneMemory is how long a clone is reported after its last attempt.
	cloneMemory = 30 * time.Second
)

// sighting is the last attempt of a clone.
type sighting struct {
	addr string
	at   time.Time
}

// refuseClone fails if the caller has the identity of a node that runs on another host.
func (d *Dispatcher) refuseClone(ctx context.Context, nodeID, session, addr string) error {
	known := wire.CallerIsClone(ctx)
	if !known && !d.hasLiveSession(ctx, nodeID, session) {
		return ctx.Err()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if t := d.term; known && t != nil {
		if time.Since(t.clones[nodeID].at) > cloneMemory {
			d.cfg.Log.Warn("a second host has the identity of a node", slog.String("node_id", nodeID), slog.String("addr", addr))
		}
		t.clones[nodeID] = sighting{addr, time.Now()}
	}
	return wire.CloneError(d.cfg.State.View().Node(nodeID).GetStatus().GetAddr())
}

// hasLiveSession reports whether a node has another session that still sends heartbeats. It waits for the next one,
// unless that is overdue or the session's connection has ended, as after a reboot.
func (d *Dispatcher) hasLiveSession(ctx context.Context, nodeID, session string) bool {
	d.mu.Lock()
	var n *node
	if d.term != nil {
		n = d.term.nodes[nodeID]
	}
	if n == nil || n.session == session {
		d.mu.Unlock()
		return false
	}
	due, stream := n.nextBeat, n.streamDone
	if n.beat == nil {
		n.beat = make(chan struct{})
	}
	beat := n.beat
	d.mu.Unlock()
	select {
	case <-beat:
		return true
	case <-time.After(time.Until(due.Add(heartbeatMargin))):
	case <-stream:
	case <-n.ended:
	case <-ctx.Done():
	}
	return false
}

// noteHeartbeat records when the next heartbeat is due, and wakes the calls that wait for this one. Callers hold mu.
func (n *node) noteHeartbeat(next time.Time) {
	n.nextBeat = next
	if n.beat != nil {
		close(n.beat)
		n.beat = nil
	}
}

// Clones returns the hosts that were recently refused because they have the identity of another.
func (d *Dispatcher) Clones() (list []*skepv1.ClonedNode) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.term == nil {
		return nil
	}
	clones := d.term.clones
	maps.DeleteFunc(clones, func(_ string, s sighting) bool { return time.Since(s.at) > cloneMemory })
	for _, id := range slices.Sorted(maps.Keys(clones)) {
		list = append(list, &skepv1.ClonedNode{NodeId: id, Address: clones[id].addr})
	}
	return list
}
