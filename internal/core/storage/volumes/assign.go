package volumes

import (
	"cmp"
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file carries out a user's choice of a copy.

// Assignment names the other slots that Assign has affected, as far as the transaction's scope shows them.
type Assignment struct {
	// Switched use the assigned node too. Separated keep the former home as a separate copy.
	Switched, Separated []string
}

// Assign makes a slot use the volumes that a node has now, and stops its tasks on other nodes. If no copy is known on that
// node, the slot must not be running, and its former copy counts as left behind: the node may have no data at all.
func Assign(tx *store.Tx, random io.Reader, slot Slot, node *api.Node) (Assignment, error) {
	rs := open(tx.Snapshot())
	uses := rs.mountedUses(slot)
	if err := rs.checkUnknownCopy(slot, uses, node); err != nil {
		return Assignment{}, err
	}
	for _, u := range rs.uses(slot) {
		u.Hold = nil
	}
	a := &assignment{recordSet: rs, node: node, now: tx.Now()}
	returned := a.failBack(slot, slot)
	for _, u := range uses {
		if a.anticipateWriting(u); !slices.Contains(returned, u.record.GetName()) {
			a.assign(u)
		}
	}
	slots := []Slot{slot}
	for _, u := range a.switched {
		slots = append(slots, u)
	}
	current := slices.DeleteFunc(slices.Clone(a.switched), rs.isFormer)
	result := Assignment{Switched: visibleNames(tx.Snapshot(), current), Separated: visibleNames(tx.Snapshot(), a.separated)}
	return result, rs.redirect(tx, random, slots, func(t *api.Task) bool { return t.GetNodeId() != node.GetId() })
}

// checkUnknownCopy refuses to take running tasks to a node that is not known to have their data.
func (rs *recordSet) checkUnknownCopy(slot Slot, uses []use, node *api.Node) error {
	known := slices.ContainsFunc(uses, func(u use) bool {
		isSharedHome := rs.shares(u.consumer) && u.record.GetHomeNodeId() == node.GetId()
		there := copyOn(u.record, node.GetId())
		return hasData(there) || anyOn(u.record, there, rs.runsOnCopy) || u.hasLeft(node) || isSharedHome
	})
	if known || hasDirectories(rs.s, slot, node.GetId()) {
		return nil
	}
	slots := []Slot{slot}
	for _, u := range uses {
		for _, o := range rs.sharers(u) {
			if !rs.isFormer(o) {
				slots = append(slots, o)
			}
		}
	}
	for _, slot := range slots {
		if running := runningOn(rs.s, slot); running != nil && running.GetId() != node.GetId() {
			return model.Errorf(model.Precondition,
				"%s runs on node %s, and no copy of its data is known on node %s: stop it with `skep scale %s=0`, copy its volumes there, "+
					"and assign it again", SlotName(slot), model.NodeName(running), model.NodeName(node), slot.GetService())
		}
	}
	return nil
}

// sharers returns the other consumers that must use the same copy as one: for a shared volume, those that have the
// label too, and those at the home.
func (rs *recordSet) sharers(u use) []*consumer {
	if !rs.shares(u.consumer) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(u.record.GetUsers()), func(o *consumer) bool {
		isAtHome := homeOf(u.record) != nil && o.GetNodeId() == u.record.GetHomeNodeId() && !rs.isExtraReplica(o)
		return o == u.consumer || !rs.shares(o) && !isAtHome
	})
}

// hasLeft reports whether a consumer has left a copy on a node that still exists, even if it is empty.
func (u use) hasLeft(node *api.Node) bool {
	return leftOn(u.consumer, node.GetId()) != nil && !copyOn(u.record, node.GetId()).GetLost()
}

// visibleNames returns the sorted names of the slots that are within a snapshot's scope.
func visibleNames(s *store.Snapshot, consumers []*consumer) (names []string) {
	for _, u := range consumers {
		if sees(s, u) {
			names = append(names, SlotName(u))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// assignment is one call of Assign.
type assignment struct {
	*recordSet

	node                *api.Node
	now                 time.Time
	switched, separated []*consumer
}

// anticipateWriting makes a stopped reader a writer if its next task will write, since the choice is made for that task.
func (a *assignment) anticipateWriting(u use) {
	if writes(u.consumer) || a.isFormer(u.consumer) || runningOn(a.s, u) != nil {
		return
	}
	next := standIn(Service(a.s, u), u.GetSlot())
	if slices.ContainsFunc(mountsOf(next), func(m mount) bool { return m.name == u.record.GetName() && !m.readOnly }) {
		u.ReadOnly = false
		a.refresh(u.record, u.consumer)
	}
}

// assign binds a consumer to the copy on the node.
func (a *assignment) assign(u use) {
	r, from, home, to := u.record, u.current(), homeOf(u.record), a.target(u)
	reinstate(r, to)
	// A user who chooses between copies that status has shown needs no reminder of the others.
	unites := a.shares(u.consumer) && anyOn(r, to, writes)
	shown := unites || u.hasLeft(a.node) || hasData(to) && u.GetUnconfirmed()
	inUse := anyOn(r, to, a.runsOnCopy)
	isUnverified := to == from || !shown && !written(r, to)
	if to.GetLost() || isUnverified && !inUse {
		to.Id, to.Lost = "", false // the next claim or report records whatever is there
	}
	if from != to && hasData(from) && !shown {
		leave(u.consumer, from, a.now, false)
	}
	group := append(a.sharers(u), u.consumer)
	for _, o := range group {
		if o != u.consumer && o.GetNodeId() != to.GetNodeId() {
			a.switched = append(a.switched, o)
		}
		bind(o, to)
	}
	writer := first(group, writes)
	if writer != nil || to == home {
		for _, o := range consumersOn(r, to.GetNodeId()) {
			o.Unconfirmed = false
		}
	}
	if writer != nil {
		retireFound(r)
		if home != nil && home != to && a.takesHome(u, from) {
			a.moveHome(u, from, to)
		}
		a.offerHome(use{writer, r})
	}
	for _, o := range group {
		o.Assigned = !writes(o) && (to != homeOf(r) || !a.returnsTo(r, o, to))
	}
}

// returnsTo reports whether the next task of a consumer would go to a copy without a user's choice.
func (a *assignment) returnsTo(r *record, u *consumer, c *nodeCopy) bool {
	if a.isFormer(u) {
		return true
	}
	service := Service(a.s, u)
	next := standIn(service, u.GetSlot())
	u.Assigned = false
	chosen := a.query(service.GetSpec(), next).choose(r, first(mountsOf(next), func(m mount) bool { return m.name == r.GetName() }))
	return chosen.copy == c && chosen.undecided == nil
}

// target returns the copy on the node, and adds it if the record has none.
func (a *assignment) target(u use) *nodeCopy {
	name := cmp.Or(u.current().GetName(), u.record.GetName())
	if service := Service(a.s, u); service != nil || isPin(name) {
		name = expand(standIn(service, u.GetSlot()), u.GetSource(), TemplateNode(a.node))
	}
	return ensureCopy(u.record, a.node.GetId(), model.NodeName(a.node), name)
}

// takesHome reports whether the home goes with a consumer that was bound to from. It never passes from a protected
// writer to an unprotected one, and a consumer that does not use it does not take it from one that does.
func (a *assignment) takesHome(u use, from *nodeCopy) bool {
	if a.shares(u.consumer) {
		return true
	}
	home := homeOf(u.record)
	usesHome := from == home && !a.isFormer(u.consumer)
	return a.isMainWriter(u.consumer) && !anyOn(u.record, home, func(o *consumer) bool {
		isMoreProtected := a.isProtectedWriter(o) && !u.GetProtected()
		isOwner := !usesHome && a.isActiveWriter(o) && isAsProtected(o, u.consumer)
		return isMoreProtected || isOwner
	})
}

// moveHome makes a copy the home. The readers of the former home follow. So do its writers if the consumer was one of
// them, unless they run there.
func (a *assignment) moveHome(u use, from, to *nodeCopy) {
	r, home := u.record, homeOf(u.record)
	wasAtHome := from == home || a.shares(u.consumer)
	a.switched = append(a.switched, rebind(r, home, to, func(o *consumer) bool {
		if a.isExtraReplica(o) {
			return false
		}
		runsThere := runningOn(a.s, o).GetId() == home.GetNodeId() && !home.GetLost()
		return !keepsCopy(o) || wasAtHome && !runsThere
	})...)
	for _, o := range consumersOn(r, home.GetNodeId()) {
		if !a.isFormer(o) && !a.isExtraReplica(o) {
			a.separated = append(a.separated, o)
		}
	}
	setHome(r, to)
}
