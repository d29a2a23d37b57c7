package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// Tick returns raft's unit of time, which grows with the distance between managers that the swarm is set up for.
func (r *Replica) Tick() time.Duration {
	return max(r.cfg.TickInterval, nodespec.TickFor(nodespec.Distance(r.View().Cluster())))
}

// RoundTrip returns the round-trip time to the farthest reachable member; zero until that is measured. Only the leader
// measures.
func (r *Replica) RoundTrip() (longest time.Duration) {
	if leading, _ := r.Leading(); !leading {
		return 0
	}
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()
	for _, p := range r.peers.peers {
		if p.isActive.Load() {
			longest = max(longest, p.trips.shortest())
		}
	}
	return longest
}

// FormerLeader returns the last leader that this member received a message from, or "" if there was none.
func (r *Replica) FormerLeader() string {
	return r.members.Load().members[r.lastLeader.Load()].GetNodeId()
}

// roundTrips holds recent heartbeat round-trip times to a member. The minimum measures latency regardless of load.
type roundTrips struct {
	mu    sync.Mutex
	times [64]time.Duration
	next  int
}

func (t *roundTrips) add(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.times[t.next], t.next = d, (t.next+1)%len(t.times)
}

// shortest is zero until enough heartbeats were answered.
func (t *roundTrips) shortest() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Min(t.times[:])
}
