package timeline

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

func (d *deriver) node(old, n *api.Node) {
	add := func(n *api.Node, code, level, what string) {
		name := model.NodeName(n)
		d.add(&skepv1.Event{Node: name}, code, level, "Node %s %s", name, what)
	}
	switch {
	case n == nil:
		add(old, "node-removed", Info, "removed")
		return
	case n.GetDescription() == nil: // it has no name until its first session
		return
	case old.GetDescription() == nil:
		add(n, "node-joined", Info, "joined as a "+strings.ToLower(n.GetRole().String()))
		return
	}
	switch was, is := old.GetStatus().GetState(), n.GetStatus().GetState(); {
	case was == is:
	case is == api.NodeStatus_DOWN && reason.OfNode(n).Has(reason.ShutDown):
		add(n, "node-down", Warning, "shut down")
	case is == api.NodeStatus_DOWN:
		add(n, "node-down", Error, "stopped responding")
	case was == api.NodeStatus_DOWN:
		add(n, nodeBack, Info, "came back")
	}
	d.incidents(old, n)
	if orch.Lost(n) && !orch.Lost(old) {
		d.lostTasks(n)
	}
	switch is := n.GetSpec().GetAvailability(); is {
	case old.GetSpec().GetAvailability():
	case api.NodeSpec_DRAIN:
		add(n, "node-drained", Info, "set to drain")
	case api.NodeSpec_PAUSE:
		add(n, "node-paused", Info, "paused")
	case api.NodeSpec_ACTIVE:
		add(n, "node-activated", Info, "activated")
	}
	switch n.GetRole() {
	case old.GetRole():
	case api.NodeRole_MANAGER:
		add(n, "node-promoted", Info, "promoted to manager")
	case api.NodeRole_WORKER:
		add(n, "node-demoted", Info, "demoted to worker")
	}
}

// Leading returns the entry that says that a node has become the leader, or none if the timeline already says so.
func Leading(s *store.Snapshot, nodeID string, now time.Time) []Entry {
	d, name := deriver{at: now, index: s.Index() + 1}, model.NodeName(s.Node(nodeID))
	switch newest(s).GetLeaderId() {
	case nodeID:
	case "":
		d.add(&skepv1.Event{Node: name}, leaderChanged, Info, "Node %s is the leader", name)
	default:
		d.add(&skepv1.Event{Node: name}, leaderChanged, Info, "Node %s became the leader", name)
	}
	return d.entries
}

// manyNodes is the number of nodes with the same event in one batch above which they share an event.
const manyNodes = 10

// groupNodes replaces the events of many nodes with one, as in "120 nodes joined: n1, n2, n3 and 117 more".
func groupNodes(events []*skepv1.Event) []*skepv1.Event {
	what := func(e *skepv1.Event) string {
		if !strings.HasPrefix(e.GetType(), "node-") {
			return ""
		}
		return strings.TrimPrefix(e.GetText(), "Node "+e.GetNode()+" ")
	}
	names := map[string][]string{}
	for _, e := range events {
		if key := what(e); key != "" {
			names[key] = append(names[key], e.GetNode())
		}
	}
	var out []*skepv1.Event
	done := map[string]bool{}
	for _, e := range events {
		key := what(e)
		if all := names[key]; len(all) <= manyNodes {
			out = append(out, e)
		} else if !done[key] {
			const named = 3
			done[key], e.Node = true, ""
			e.Text = oneLine(fmt.Sprintf("%d nodes %s: %s", len(all), strings.Split(key, " as a ")[0], phrase.First(named, all)))
			out = append(out, e)
		}
	}
	return out
}
