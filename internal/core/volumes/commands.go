package volumes

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file carries out what users decide about the data of a slot.

// Waiting returns the slots of a service that have a task but have not started on any volume, as Find would describe them.
func Waiting(s *store.Snapshot, name string) (list []*skepv1.SlotVolumes) {
	service := s.Service(s.IDByName(model.Services, name))
	if service == nil || !Tracked(service.GetSpec()) {
		return nil
	}
	slots := map[uint64]bool{firstSlot(s, service.GetSpec()): true}
	for t := range s.TasksByService(service.GetId()) {
		slots[t.GetSlot()] = slots[t.GetSlot()] || wanted(t)
	}
	for _, number := range slices.Sorted(maps.Keys(slots)) {
		if slots[number] && Find(s, name, number) == nil {
			list = append(list, &skepv1.SlotVolumes{Service: model.NameOf(service), Slot: number})
		}
	}
	return list
}

// UsedBy returns the names of the volumes whose records a decision about a slot can change.
func UsedBy(s *store.Snapshot, slot Slot) (names []string) {
	b := open(s)
	for _, u := range slices.Concat(b.uses(slot), b.mountedUses(slot)) {
		if !isPin(u.record.GetName()) {
			names = append(names, u.record.GetName())
		}
	}
	return names
}

// mountedUses returns the uses of the volumes that a slot's next task mounts, and adds those that it has not started on.
// For a removed service it returns the last ones.
func (b *book) mountedUses(slot Slot) (list []use) {
	service := Service(b.s, slot)
	if service == nil || !Tracked(service.GetSpec()) {
		return inUse(b.uses(slot))
	}
	for _, m := range mountsOf(standIn(service, slot.GetSlot())) {
		if b.recordable(service, slot, m) {
			list = append(list, b.ensureUser(slot, m))
		}
	}
	return list
}

// Assign makes a slot use the volumes that a node has now, and stops its tasks on other nodes. If no copy is known on that
// node, the slot must not be running, and its former copy counts as left behind: the node may have no data at all.
func Assign(tx *store.Tx, random io.Reader, slot Slot, node *api.Node) error {
	b := open(tx.Snapshot())
	uses, running := b.mountedUses(slot), runningOn(b.s, slot)
	known := slices.ContainsFunc(uses, func(u use) bool { return hasData(copyOn(u.record, node.GetId())) || u.hasLeft(node) })
	if running != nil && running.GetId() != node.GetId() && !known && !hasDirectories(b.s, slot, node.GetId()) {
		return model.Errorf(model.Precondition,
			"%s runs on node %s, and no copy of its data is known on node %s: stop it with `skep scale %s=0`, copy its volumes there, "+
				"and assign it again", SlotName(slot), model.NodeName(running), model.NodeName(node), slot.GetService())
	}
	slots := []Slot{slot}
	for _, u := range b.uses(slot) {
		u.Hold = nil
	}
	for _, u := range uses {
		for _, follower := range b.assign(u, node, tx.Now()) {
			slots = append(slots, follower)
		}
	}
	return b.redirect(tx, random, slots, func(t *api.Task) bool { return t.GetNodeId() != node.GetId() })
}

// hasLeft reports whether a user has left a copy on a node that still exists, even if it is empty.
func (u use) hasLeft(node *api.Node) bool {
	return leftOn(u.user, node.GetId()) != nil && !copyOn(u.record, node.GetId()).GetLost()
}

// assign binds a user to the copy on a node, and returns the users that follow it.
func (b *book) assign(u use, node *api.Node, now time.Time) []*user {
	r, from, name := u.record, u.current(), cmp.Or(u.current().GetName(), u.record.GetName())
	if service := Service(b.s, u); service != nil || isPin(name) {
		name = expand(standIn(service, u.GetSlot()), u.GetSource(), TemplateNode(node))
	}
	to := ensureCopy(r, node.GetId(), model.NodeName(node), name)
	// A user who chooses between two copies that status has shown needs no reminder of the other.
	shown := u.hasLeft(node) || hasData(to) && u.GetUnconfirmed()
	mounted := slices.ContainsFunc(usersOn(r, to.GetNodeId()), func(o *user) bool { return runningOn(b.s, o).GetId() == node.GetId() })
	if to.GetLost() || !mounted && (to == from || !shown && !written(r, to)) {
		to.Id, to.Lost = "", false // the next claim or report records whatever is there
	}
	if from != to && hasData(from) && !shown {
		leave(u.user, from, now, false)
	}
	bind(u.user, to)
	u.Assigned = !writes(u.user) && !written(r, to)
	for _, o := range usersOn(r, to.GetNodeId()) {
		o.Unconfirmed = o.GetUnconfirmed() && !writes(u.user)
	}
	if !writes(u.user) {
		return nil
	}
	retireFound(r)
	if from == nil || from == to || Service(b.s, u) != nil && !b.independent(u.user) {
		return nil
	}
	follows := func(o *user) bool { return !sameService(o, u) && (shown || from.GetLost()) }
	return b.follow(r, from, to, follows, func(*user) bool { return true })
}

// Release lets a slot start on any node, without its data. It refuses while a task runs on that data. A slot of a removed
// service is forgotten.
func Release(tx *store.Tx, random io.Reader, slot Slot) error {
	b := open(tx.Snapshot())
	if node := runningOn(b.s, slot); node != nil {
		return model.Errorf(model.Precondition,
			"%s runs on node %s with its data, so there is nothing to release: to discard the data, stop it first with `skep scale %s=0`",
			SlotName(slot), model.NodeName(node), slot.GetService())
	}
	if Service(b.s, slot) == nil {
		for _, u := range b.uses(slot) {
			removeUser(u.record, u.user)
		}
		return b.save(tx, random)
	}
	slots, mounted := []Slot{slot}, b.mountedUses(slot)
	for _, u := range b.uses(slot) {
		if !slices.Contains(mounted, u) {
			removeUser(u.record, u.user)
		}
	}
	for _, u := range mounted {
		from := u.current()
		u.NodeId, u.Left, u.Hold, u.Unconfirmed = "", nil, nil, false
		retireFound(u.record)
		others := usersOn(u.record, from.GetNodeId())
		if from == nil || !b.independent(u.user) || slices.ContainsFunc(others, b.independent) {
			continue
		}
		for _, o := range others { // they only went where it had its data
			o.NodeId, o.Unconfirmed, slots = "", false, append(slots, o)
		}
	}
	// No task may start or continue on the copy that is given up, also when its node returns.
	return b.redirect(tx, random, slots, func(*api.Task) bool { return true })
}

// Dismiss accepts the copies of a slot's volumes as they are: those that are not in use are no longer reported, and never
// adopted.
func Dismiss(tx *store.Tx, random io.Reader, slot Slot) error {
	b := open(tx.Snapshot())
	for _, u := range b.uses(slot) {
		retireFound(u.record)
		mounted := !u.GetUnmounted() && Service(b.s, u) != nil // otherwise, how others share it is not this slot's concern
		for _, o := range u.record.GetUsers() {
			if o.Accepted = o.GetAccepted() || mounted || o == u.user; o == u.user || o.GetNodeId() == u.GetNodeId() && !sameService(o, u) {
				o.Left = nil
			}
		}
	}
	return b.save(tx, random)
}

// ReleaseNode releases the users of the copies on a node that is being removed. Their records still list the copies. The
// users of a copy that is guarded keep waiting, for a restore or for a user to release them.
func ReleaseNode(tx *store.Tx, random io.Reader, nodeID string) error {
	b := open(tx.Snapshot())
	awaited := slices.ContainsFunc(Settings(b.s).GetUnreported(), func(id string) bool { return id != nodeID && b.s.Node(id) != nil })
	var slots []Slot
	for _, r := range b.all() {
		c, users := copyOn(r, nodeID), usersOn(r, nodeID)
		if c == nil || slices.ContainsFunc(users, func(u *user) bool { return u.GetGuarded() && writes(u) && !u.GetUnmounted() }) {
			continue
		}
		c.Found = false
		// A restored state may be behind a move, whose result another node has reported, or has yet to report.
		unconfirmed := slices.ContainsFunc(users, (*user).GetUnconfirmed)
		moved := unconfirmed && slices.ContainsFunc(r.GetCopies(), func(o *nodeCopy) bool { return o.GetFound() && hasData(o) })
		if written(r, c) && !moved {
			retireFound(r)
		}
		for _, u := range users {
			if moved || !writes(u) && !u.GetAssigned() { // it has lost nothing, and finds the data like a new user
				removeUser(r, u)
			} else if !u.GetUnmounted() {
				leave(u, c, tx.Now(), false)
			}
			u.NodeId, u.Unconfirmed, slots = "", unconfirmed && awaited, append(slots, u)
		}
	}
	return b.redirect(tx, random, slots, func(*api.Task) bool { return false })
}

// redirect stores a decision about some slots, so that none of their earlier tasks reverses it. It stops the assigned
// tasks that stop selects.
func (b *book) redirect(tx *store.Tx, random io.Reader, slots []Slot, stop func(*api.Task) bool) error {
	for _, slot := range slots {
		service, tasks := Service(b.s, slot), Tasks(tx.Snapshot().Whole(), slot)
		for _, r := range b.sorted() {
			if u := userOf(r, slot); u != nil && service != nil {
				belongTo(u, service)
				excludeStarted(u, tasks)
			}
		}
		for _, t := range tasks {
			if wanted(t) && t.GetNodeId() != "" && stop(t) {
				if err := evict(tx, t); err != nil {
					return err
				}
			}
		}
	}
	return b.save(tx, random)
}

// excludeStarted keeps the tasks that have started from binding a user to their nodes.
func excludeStarted(u *user, tasks []*api.Task) {
	for _, t := range tasks {
		if model.Started(t) && (u.GetAfter() == nil || createdAt(t).After(u.GetAfter().AsTime())) {
			u.After = timestamppb.New(createdAt(t))
		}
	}
}
