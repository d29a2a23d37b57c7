package remedy

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Advisor finds the remedies of one problem. Each method returns nil if its commands would refuse, or would not help.
type Advisor struct {
	s   *store.Snapshot
	now time.Time
	// orFirst are steps to try before a choice that does not work without them.
	orFirst steps
	// Persists reports whether a state still has the problem. If it is nil, any accepted command helps.
	Persists func(after *store.Snapshot) bool
	// DownSince returns when a node was found to be down, or the zero time. It may be nil.
	DownSince func(*api.Node) time.Time
}

// New returns an Advisor for a snapshot. Its remedies name no volume or service outside the snapshot's scope.
func New(s *store.Snapshot, now time.Time) Advisor { return Advisor{s: s, now: now} }

// first returns a remedy with the first sequence that works. effect is a sentence about its consequences, or "".
func (a Advisor) first(goal, effect string, sequences ...steps) *skepv1.Remedy {
	for _, sequence := range sequences {
		t, ok := a.try(sequence)
		if !ok {
			continue
		}
		r := &skepv1.Remedy{Goal: goal, Steps: sequence, Abandoned: t.abandoned}
		kept := ""
		if ignoringStep(r) != nil {
			kept = "The standby copy is kept"
		}
		r.Text = sentence(r, kept, effect)
		return r
	}
	return nil
}

func (a Advisor) try(sequence steps) (_ *trial, ok bool) {
	t := &trial{scoped: a.s, state: a.s.Whole(), now: a.now}
	for _, st := range sequence {
		if t.run(worded(st)) != nil {
			return nil, false
		}
	}
	// The state does not show the result of a precondition.
	endsWithCommand := len(sequence) > 0 && sequence[len(sequence)-1].GetCommand() != ""
	return t, len(sequence) > 0 && (!endsWithCommand || a.Persists == nil || !a.Persists(t.state))
}

// product returns each way to take one sequence of each list in turn. Those with earlier ones of the first list come
// first.
func product(lists ...[]steps) []steps {
	all := []steps{nil}
	for _, list := range lists {
		var longer []steps
		for _, start := range all {
			for _, next := range list {
				longer = append(longer, slices.Concat(start, next))
			}
		}
		all = longer
	}
	return all
}

// ignoringStep returns the step of a remedy that has the flag --ignore-standby, or nil.
func ignoringStep(r *skepv1.Remedy) *step {
	for _, st := range r.GetSteps() {
		if st.GetIgnoreStandby() {
			return st
		}
	}
	return nil
}

// Ends reports whether the last step of a remedy has an action.
func Ends(r *skepv1.Remedy, action skepv1.RemedyStep_Action) bool {
	return len(r.GetSteps()) > 0 && r.GetSteps()[len(r.GetSteps())-1].GetAction() == action
}

// List returns the remedies that are not nil. One that ignores a standby is listed only after the failover to that.
func (a Advisor) List(remedies ...*skepv1.Remedy) (list []*skepv1.Remedy) {
	isFailover := func(r *skepv1.Remedy) bool { return Ends(r, skepv1.RemedyStep_FAILOVER) }
	for _, r := range remedies {
		hasFailover, ignoring := slices.ContainsFunc(list, isFailover), ignoringStep(r)
		if r == nil || hasFailover && isFailover(r) {
			continue
		}
		if ignoring == nil || hasFailover {
			list = append(list, r)
			continue
		}
		a.Persists = nil // the failover need not end this problem
		if failover, _ := a.failover(ignoring.GetSlot()); failover != nil {
			list = append(list, failover, r)
		}
	}
	return list
}

// readying returns the steps after which a node of the swarm takes tasks.
func (a Advisor) readying(nodeID string) (list steps) {
	n := a.s.Node(nodeID)
	if n == nil {
		return nil
	}
	if n.GetStatus().GetState() == api.NodeStatus_DOWN {
		list = append(list, a.onNode(skepv1.RemedyStep_START_NODE, nil, nodeID))
	}
	if n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE {
		list = append(list, a.onNode(skepv1.RemedyStep_ACTIVATE_NODE, nil, nodeID))
	}
	return list
}

// removing returns the steps that remove a node which is down.
func (a Advisor) removing(nodeID string) steps {
	return steps{a.onNode(skepv1.RemedyStep_POWER_OFF_NODE, nil, nodeID), a.onNode(skepv1.RemedyStep_REMOVE_NODE, nil, nodeID)}
}

// unblocking returns what may have to precede a command about the data of a slot, the least intrusive first: nothing,
// ending its transfer, and removing the node of its data.
func (a Advisor) unblocking(slot volumes.Slot) []steps {
	list, from := []steps{nil}, transfers.Record(a.s.Whole(), slot).GetCurrent().GetNodeId()
	if a.s.Node(from).GetStatus().GetState() != api.NodeStatus_DOWN { // a transfer then ends by itself
		return list
	}
	if transfers.Active(a.s, slot) != nil {
		cancel := onSlot(skepv1.RemedyStep_CANCEL, slot)
		list = append(list, steps{cancel}, steps{a.onNode(skepv1.RemedyStep_ACTIVATE_NODE, nil, from), cancel})
	}
	return append(list, a.removing(from))
}

// orIgnoringStandby returns a step as it is, and with the flag --ignore-standby.
func orIgnoringStandby(st *step) []steps {
	ignoring := proto.CloneOf(st)
	ignoring.IgnoreStandby = true
	return []steps{{st}, {ignoring}}
}

// preparations returns what may have to precede a choice: nothing, or orFirst.
func (a Advisor) preparations() []steps {
	if a.orFirst == nil {
		return []steps{nil}
	}
	return []steps{nil, a.orFirst}
}
