package node

import (
	"context"

	"github.com/skep-dev/skep/internal/control/eventlog"
	"github.com/skep-dev/skep/internal/control/notifier"
)

// leaderless is what a manager knows about a time without a leader. A recovery of the quorum keeps it, although it
// restarts the manager role.
type leaderless struct {
	times     eventlog.Leaderless
	announced notifier.Outage
}

// observeLeader notes when this manager loses and regains a leader, until ctx ends.
func (r *managerRole) observeLeader(ctx context.Context) {
	for {
		_, changed := r.replica.Leading()
		_, _, hasLeader := r.replica.Leader()
		r.events.ObserveLeader(hasLeader)
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
