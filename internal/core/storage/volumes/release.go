package volumes

import (
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file lets slots start without their data.

// Release lets a slot start on any node, without its data. It refuses while a task runs on that data. A slot of a removed
// service is forgotten.
func Release(tx *store.Tx, random io.Reader, slot Slot) error {
	rs := open(tx.Snapshot())
	if err := rs.checkStopped(slot); err != nil {
		return err
	}
	if Service(rs.s, slot) == nil {
		for _, u := range rs.uses(slot) {
			removeConsumer(u.record, u.consumer)
		}
		return rs.save(tx, random)
	}
	slots, mounted := []Slot{slot}, rs.mountedUses(slot)
	for _, u := range rs.uses(slot) {
		if !slices.Contains(mounted, u) {
			removeConsumer(u.record, u.consumer)
		}
	}
	for _, u := range mounted {
		others, err := rs.releasedWith(u)
		if err != nil {
			return err
		}
		u.NodeId, u.Left, u.Hold, u.Unconfirmed = "", nil, nil, false
		retireFound(u.record)
		for _, o := range others {
			o.NodeId, o.Unconfirmed = "", false
			slots = append(slots, o)
		}
	}
	// No task may start or continue on the copy that is given up, also when its node returns.
	return rs.redirect(tx, random, slots, func(*api.Task) bool { return true })
}

func (rs *recordSet) checkStopped(slot Slot) error {
	if node := runningOn(rs.s, slot); node != nil {
		return model.Errorf(model.Precondition,
			"%s runs on node %s with its data, so there is nothing to release: to discard the data, stop it first with `skep scale %s=0`",
			SlotName(slot), model.NodeName(node), slot.GetService())
	}
	return nil
}

// releasedWith returns the other consumers that give up a copy together with one: all of them, unless another service
// writes to it. The tasks of a shared volume cannot do without each other.
func (rs *recordSet) releasedWith(u use) ([]*consumer, error) {
	shared, from := rs.shares(u.consumer), u.current()
	if shared && from == nil {
		from = homeOf(u.record)
	}
	if from == nil {
		return nil, nil
	}
	others := slices.DeleteFunc(consumersOn(u.record, from.GetNodeId()), func(o *consumer) bool { return o == u.consumer })
	if !shared {
		if !rs.isServiceWriter(u.consumer) || slices.ContainsFunc(others, rs.isServiceWriter) {
			return nil, nil
		}
		return others, nil
	}
	for _, o := range others {
		if err := rs.checkStopped(o); err != nil && writes(o) && !rs.isFormer(o) {
			return nil, err
		}
	}
	return others, nil
}

// ReleaseNode releases the consumers of the copies on a node that is being removed. Their records still list the copies.
// If one of them waitsAfterNodeRemoval, they all keep waiting, for a restore or for a user to release them.
func ReleaseNode(tx *store.Tx, random io.Reader, nodeID string) error {
	rs := open(tx.Snapshot())
	awaited := slices.ContainsFunc(Settings(rs.s).GetUnreported(), func(id string) bool { return id != nodeID && rs.s.Node(id) != nil })
	var slots []Slot
	for _, r := range rs.all() {
		c := copyOn(r, nodeID)
		if c == nil || anyOn(r, c, rs.waitsAfterNodeRemoval) {
			continue
		}
		for _, u := range consumersOn(r, nodeID) {
			slots = append(slots, u)
		}
		releaseCopy(r, c, awaited, tx.Now())
	}
	return rs.redirect(tx, random, slots, func(*api.Task) bool { return false })
}

// waitsAfterNodeRemoval reports whether only a user may give up the data that a consumer has written.
func (rs *recordSet) waitsAfterNodeRemoval(u *consumer) bool {
	waits := u.GetGuarded() || u.GetProtected()
	return waits && writes(u) && !u.GetUnmounted()
}

// releaseCopy releases the consumers of a copy. awaited is set if a restored state still waits for the reports of nodes.
func releaseCopy(r *record, c *nodeCopy, awaited bool, now time.Time) {
	c.Found = false
	// A restored state may be behind a move, whose result another node has reported, or has yet to report.
	unconfirmed := anyOn(r, c, (*consumer).GetUnconfirmed)
	moved := unconfirmed && slices.ContainsFunc(r.GetCopies(), func(o *nodeCopy) bool { return o.GetFound() && hasData(o) })
	if written(r, c) && !moved {
		retireFound(r)
	}
	for _, u := range consumersOn(r, c.GetNodeId()) {
		if moved || !keepsCopy(u) { // it has lost nothing, and finds the data like a new consumer
			removeConsumer(r, u)
		} else if !u.GetUnmounted() {
			leave(u, c, now, false)
		}
		u.NodeId, u.Unconfirmed = "", unconfirmed && awaited
	}
}
