package orch

import (
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

const (
	// keepWanted is how long the tasks of a silent node stay wanted beside their replacements:
	// nobody can tell a dead machine from a cut cable or a killed daemon.
	keepWanted = time.Minute
	// settleTime is how long a node is back before the replacements of its tasks go: it says
	// within that time which of its tasks still run.
	settleTime = 5 * time.Second
	// proofTime is how long a replacement runs before a task that may still run is given up for it.
	proofTime = model.DefaultUpdateMonitor
)

// HeldMessage is the status of a node that fell silent together with most others. It is down,
// and its tasks are not replaced.
const HeldMessage = "heartbeat failure together with most nodes, so nothing is replaced"

// Held reports whether nothing of a node is replaced although it is silent. Draining the node ends that.
func Held(n *api.Node) bool {
	return n.GetStatus().GetState() == api.NodeStatus_DOWN && strings.HasPrefix(n.GetStatus().GetMessage(), HeldMessage) &&
		n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN
}

// LeasesOver ends the status message of a silent node whose fenced tasks have stopped: their
// leases are over, which something that outlives the node's daemon sees to.
const LeasesOver = "; its fenced tasks have stopped"

// expired reports whether a fenced task of a silent node has stopped, as its lease is over.
func (w *work) expired(i *item) bool {
	n := w.Nodes[i.GetNodeId()]
	return n.GetStatus().GetState() == api.NodeStatus_DOWN && strings.HasSuffix(n.GetStatus().GetMessage(), LeasesOver) &&
		model.Fenced(i.GetServiceAnnotations())
}

// Lost reports whether what a node has is to be replaced, for all that can be known. It is nil if the swarm has it no
// more.
func Lost(n *api.Node) bool {
	return n == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN && !Held(n)
}

// away reports whether a task that should run is on a silent node that may come back. Then it
// stays wanted, and something else has its place meanwhile.
func (w *work) away(i *item) bool {
	return i.GetNodeId() != "" && !i.stopped() && w.Nodes[i.GetNodeId()] != nil && w.nodeLost(i) && !w.nodeDrained(i)
}

// release gives up a task that cannot go on where it is, for good or until its node is back.
func (w *work) release(s *slot, i *item) {
	if w.away(i) {
		w.leave(s, i)
		return
	}
	w.desire(i, api.TaskState_SHUTDOWN)
}

// leave takes a task out of its slot without telling it to stop, until it has been silent for
// long and its replacement has proved itself. Where nothing can replace it, it stays wanted.
func (w *work) leave(s *slot, i *item) {
	i.spared = true
	if w.expired(i) {
		w.desire(i, api.TaskState_SHUTDOWN)
		return
	}
	if slices.ContainsFunc(s.tasks, func(o *item) bool {
		return o != i && !o.spared && !w.nodeLost(o) && o.GetDesiredState() <= api.TaskState_COMPLETE && w.proven(s, o, i)
	}) && w.due(w.nodeSince(i.GetNodeId()).Add(keepWanted)) {
		w.desire(i, api.TaskState_SHUTDOWN)
	}
}

// proven reports whether the replacement of an old task has run for long enough to give that one up. It takes longer
// where earlier replacements have failed: a task in a crash loop also runs for a while.
func (w *work) proven(s *slot, replacement, old *item) bool {
	wait := proofTime
	if s.crashedAfter(old) {
		wait = keepWanted
	}
	return replacement.GetStatus().GetState() == api.TaskState_RUNNING && w.due(w.changed(replacement).Add(wait))
}

// crashedAfter reports whether a task that was made after i has started and failed.
func (s *slot) crashedAfter(i *item) bool {
	return slices.ContainsFunc(s.tasks[slices.Index(s.tasks, i)+1:], func(o *item) bool { return o.GetStatus().GetState() == api.TaskState_FAILED })
}

// settled reports whether a task's node has been back for long enough to have reported on it.
func (w *work) settled(i *item) bool { return w.due(w.nodeSince(i.GetNodeId()).Add(settleTime)) }

// dropStandIns removes the replacements of a newer revision that do not run yet when the old task turns out to. The
// update then comes to the slot in its turn.
func (w *work) dropStandIns(s *slot) {
	for _, i := range s.live() {
		if model.Replaces(i.Task) != "" && i.GetDesiredState() == api.TaskState_RUNNING &&
			i.GetStatus().GetState() < api.TaskState_RUNNING && !w.dirty(i) {
			w.withdraw(s, i)
		}
	}
}

// diverged reports whether a replacement of an old task runs on another copy of its local volumes. Clients have written
// to that copy since, so going back would lose data a second time. A replacement in a crash loop does not count.
func (s *slot) diverged(old, replacement *item) bool {
	return model.HasLocalVolume(old.GetSpec()) && model.Replaces(replacement.Task) != "" && replacement.GetNodeId() != old.GetNodeId() &&
		replacement.GetStatus().GetState() == api.TaskState_RUNNING && !s.crashedAfter(old)
}

// reunite chooses between tasks of a slot that are all as wanted, which happens when a silent
// node is back: the one that was there first goes on, and its replacements go, unless
// one has diverged from it.
func (w *work) reunite(s *slot, wanted func(*item) bool) {
	var same []*item
	for _, i := range s.tasks {
		if wanted(i) && !w.mustMove(i) {
			same = append(same, i)
		}
	}
	if len(same) < 2 {
		return
	}
	if newest := same[len(same)-1]; s.diverged(same[0], newest) {
		for _, i := range same[:len(same)-1] {
			i.spared = true
			if w.proven(s, newest, i) {
				w.desire(i, api.TaskState_SHUTDOWN)
			}
		}
		return
	}
	if !sameRevision(same[0], same[len(same)-1]) { // else all are as outdated as the first
		same = slices.DeleteFunc(same, w.dirty)
	}
	if len(same) < 2 {
		return
	}
	keep, standIn := same[0], same[len(same)-1]
	for _, i := range same[1:] {
		if i.GetStatus().GetState() == api.TaskState_RUNNING && keep.GetStatus().GetState() != api.TaskState_RUNNING {
			keep = i
		}
	}
	if keep == standIn {
		standIn = same[0]
	}
	settled := w.settled(keep)
	for _, i := range same {
		switch {
		case settled && i != keep:
			w.discard(s, i)
		case !settled && i != standIn:
			i.spared = true
		}
	}
}
