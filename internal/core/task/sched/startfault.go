package sched

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// preferHealthy returns a function that finds the node for one more task of a revision. It uses nodes that cannot start
// tasks only when no other fits, whatever the placement preferences are. finder makes such a function for a pipeline.
func preferHealthy(pipe pipeline, r revision, now time.Time, finder func(pipeline) func() *node) func() *node {
	skipped := false
	healthy := finder(append(slices.Clone(pipe), filter{name: "StartFault", fits: func(n *node) bool {
		faulty := n.cannotStart(r, now)
		skipped = skipped || faulty
		return !faulty
	}}))
	var faulty func() *node
	return func() *node {
		if faulty == nil {
			if n := healthy(); n != nil || !skipped {
				return n
			}
			faulty = finder(pipe)
		}
		return faulty()
	}
}

// cannotStart reports whether a node says that it cannot start tasks, or has lately rejected one of a revision for that
// reason. The rejection can arrive before the node's report.
func (n *node) cannotStart(r revision, now time.Time) bool {
	return nodespec.CannotStart(n.Node) ||
		slices.ContainsFunc(n.failures[r], func(f failure) bool { return f.ofNode && now.Sub(f.at) < failureWindow })
}

// healthyFirst moves the nodes that cannot start tasks to the end of a list, which it otherwise keeps in order.
func healthyFirst(nodes []*node) []*node {
	var healthy, faulty []*node
	for _, n := range nodes {
		if nodespec.CannotStart(n.Node) {
			faulty = append(faulty, n)
		} else {
			healthy = append(healthy, n)
		}
	}
	return append(healthy, faulty...)
}
