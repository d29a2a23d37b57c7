package nodespec

import "github.com/skep-dev/skep/api"

// DrainLabel is the node label with which `skep drain` selects how a drained node gives up its tasks. It is removed
// when the node's availability changes. Without it, the node drains as in Docker.
const DrainLabel = "skep.drain"

// The values of DrainLabel.
const (
	// DrainPaced moves every task by its service's update settings, without a time limit.
	DrainPaced = "paced"
	// DrainForced stops all tasks at once.
	DrainForced = "forced"
)

// DrainOf returns the value of a drained node's DrainLabel, and "" for any other node.
func DrainOf(n *api.Node) string {
	if n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN {
		return ""
	}
	return n.GetSpec().GetAnnotations().GetLabels()[DrainLabel]
}
