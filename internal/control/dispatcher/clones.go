package dispatcher

import (
	"context"
	"errors"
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
	// firstHeartbeatDelay is the time allowed between a registration and its first heartbeat. The node sends that as soon
	// as it has the first message, which waits for a write. With the margin, it is below the 5 s that a second host waits.
	firstHeartbeatDelay = 2 * time.Second
	// resumeDelay is the time allowed for reopening a stream, as a node does when its description changes.
	resumeDelay = 500 * time.Millisecond
	// cloneMemory is how long a clone is reported after its last attempt.
	cloneMemory = 30 * time.Second
)

// sighting is the last attempt of a clone.
type sighting struct {
	addr string
	at   time.Time
}

// errOccupied reports that a node has another session, whose host may still run.
var errOccupied = errors.New("the node has another session")

// admit registers the caller, unless it has the identity of a node that runs on another host.
func (d *Dispatcher) admit(ctx context.Context, nodeID, session, addr string) (*term, *node, string, error) {
	if wire.CallerIsClone(ctx) {
		d.noteClone(nodeID, addr)
		return nil, nil, "", d.cloneError(nodeID)
	}
	for ctx.Err() == nil {
		t, n, registered, err := d.register(nodeID, session, ctx.Done())
		if !errors.Is(err, errOccupied) {
			return t, n, registered, err
		}
		if d.awaitHeartbeat(ctx, nodeID) {
			return nil, nil, "", d.cloneError(nodeID)
		}
	}
	return nil, nil, "", ctx.Err()
}

func (d *Dispatcher) cloneError(nodeID string) error {
	return wire.CloneError(d.cfg.State.View().Node(nodeID).GetStatus().GetAddr())
}

// noteClone records the attempt of a host that knows that it is a clone.
func (d *Dispatcher) noteClone(nodeID, addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	t := d.term
	if t == nil {
		return
	}
	if time.Since(t.clones[nodeID].at) > cloneMemory {
		d.cfg.Log.Warn("a second host has the identity of a node", slog.String("node_id", nodeID), slog.String("addr", addr))
	}
	t.clones[nodeID] = sighting{addr, time.Now()}
}

// mayBeLive reports whether the session's connection is open and its next heartbeat is not overdue. After a reboot, at
// most one of these is true. Callers hold mu.
func (n *node) mayBeLive(now time.Time) bool {
	select {
	case <-n.streamDone:
		return false
	default:
		return now.Before(n.nextBeat.Add(heartbeatMargin))
	}
}

// awaitHeartbeat waits for the next heartbeat of a node's session, and reports whether it came.
func (d *Dispatcher) awaitHeartbeat(ctx context.Context, nodeID string) bool {
	d.mu.Lock()
	var n *node
	if d.term != nil {
		n = d.term.nodes[nodeID]
	}
	if n == nil {
		d.mu.Unlock()
		return false
	}
	if n.beat == nil {
		n.beat = make(chan struct{})
	}
	beat, stream, overdue := n.beat, n.streamDone, time.After(time.Until(n.nextBeat.Add(heartbeatMargin)))
	d.mu.Unlock()
	for {
		select {
		case <-beat:
			return true
		case <-stream:
			stream, overdue = nil, time.After(resumeDelay)
		case <-overdue:
			return false
		case <-n.ended:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// noteStream records that the session has a new stream, which ends with done. Callers hold mu.
func (n *node) noteStream(now time.Time, done <-chan struct{}) {
	n.streamDone, n.nextBeat = done, now.Add(firstHeartbeatDelay)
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
