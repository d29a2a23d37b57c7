package dispatcher

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// giveUpAfter is how long a node is lost before the connections of its tasks are reset. It is the time for which the
// orchestrator lets a node return to its tasks.
const giveUpAfter = time.Minute

// watchOutage starts or stops the timer of a node's outage. node is nil if it was removed. Callers hold mu.
func (n *networks) watchOutage(nodeID string, node *api.Node) {
	lost, timer := node != nil && orch.Lost(node), n.down[nodeID]
	switch {
	case lost && timer == nil:
		timer = time.AfterFunc(giveUpAfter, func() {
			n.mu.Lock()
			defer n.mu.Unlock()
			if n.down[nodeID] == timer { // otherwise the node has returned, or the term has ended
				n.notify(n.table.SetLost(nodeID))
			}
		})
		n.down[nodeID] = timer
	case !lost && timer != nil:
		timer.Stop()
		delete(n.down, nodeID)
	}
}

// forgetOutages stops all timers of watchOutage. Callers hold mu.
func (n *networks) forgetOutages() {
	for _, timer := range n.down {
		timer.Stop()
	}
	n.down = map[string]*time.Timer{}
}
