package nodespec

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

const (
	// FenceLease is how long fenced tasks keep running while their node cannot reach a manager: as long as a daemon
	// restart may take.
	FenceLease = 40 * time.Second
	// LeaseMargin is added to a lease to allow for clock drift between the hosts, and for the time it takes to kill tasks.
	LeaseMargin = 5 * time.Second
)

// LeasesOver is appended to the status message of an unresponsive node once the leases of its fenced tasks have
// expired. Those tasks have stopped: the node enforces lease expiry even if its daemon is no longer running.
const LeasesOver = "; its fenced tasks have stopped"

// LeasesExpired reports whether a node is down, and known to have stopped its fenced tasks.
func LeasesExpired(n *api.Node) bool {
	return n.GetStatus().GetState() == api.NodeStatus_DOWN && reason.OfNode(n).Has(reason.LeasesExpired)
}

// LeaseLabel is the engine label that is "true" if the node stops its fenced tasks when their lease expires, even if
// its daemon is no longer running.
const LeaseLabel = "skep.lease"
