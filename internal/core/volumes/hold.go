package volumes

import (
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file changes the records for transfers and backups.

// Hold stops the tasks of a slot, and keeps new ones from being placed or started. A slot that is restored before it has
// used any volume becomes a protected user of those that are named.
func Hold(tx *store.Tx, random io.Reader, slot Slot, hold *skepv1.VolumeHold, names ...string) error {
	b := open(tx.Snapshot())
	uses := b.uses(slot)
	if len(uses) == 0 {
		for _, name := range names {
			u := b.ensureUser(slot, mount{name: name, source: name})
			u.Protected, uses = true, append(uses, u)
		}
	}
	for _, u := range uses {
		u.Hold = hold
	}
	return b.redirect(tx, random, []Slot{slot}, func(*api.Task) bool { return true })
}

// Unhold lets a slot start on the copy that it had. One that has none waits for a user's decision.
func Unhold(tx *store.Tx, random io.Reader, slot Slot) error {
	b := open(tx.Snapshot())
	uses := b.uses(slot)
	var hold *skepv1.VolumeHold
	if view(slot, uses).GetCurrent() == nil {
		hold = &skepv1.VolumeHold{Text: "its data was not restored: run `skep volume restore " + SlotName(slot) + "` again, " +
			"or start without the data with `skep volume release " + SlotName(slot) + "`"}
	}
	for _, u := range uses {
		if u.Hold = hold; u.GetUnmounted() && len(inUse(uses)) < len(uses) {
			u.Hold = nil
		}
	}
	return b.save(tx, random)
}

// BackupHold is a slot that is held for the backup Of itself or of another.
type BackupHold struct{ Slot, Of *skepv1.Slot }

// BackupHolds returns the holds of backups. One may occur more than once.
func BackupHolds(s *store.Snapshot) (holds []BackupHold) {
	for _, r := range open(s).all() {
		for _, u := range r.GetUsers() {
			if of := u.GetHold().GetBackup(); of != nil {
				holds = append(holds, BackupHold{SlotOf(u), of})
			}
		}
	}
	return holds
}

// Switch binds all users of the copies that a transfer replaces to the new ones, and ends the holds of its slots.
func Switch(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	if len(t.GetSlots()) == 0 { // a restore under a new name, which its first user adopts
		return offer(tx, random, t)
	}
	b := open(tx.Snapshot())
	var slots []Slot
	var uses []use
	for _, slot := range t.GetSlots() {
		slots, uses = append(slots, slot), append(uses, b.uses(slot)...)
	}
	for _, v := range t.GetVolumes() {
		u := first(uses, func(u use) bool { return u.GetNodeId() == t.GetFromNodeId() && u.current().GetName() == v.GetName() })
		if u.user == nil {
			u = b.ensureUser(slots[0], mount{name: v.GetName(), source: v.GetName()})
			u.Protected = u.GetProtected() || Service(b.s, u) == nil
		}
		b.switchCopy(u, t, v, tx.Now())
	}
	if from := t.GetBackup(); from.GetPrimary() && !Surplus(b.s, from.GetSlot()) && b.s.Allows(feature.LevelPrimarySlots) {
		b.newPrimary = from.GetSlot()
	}
	for _, u := range uses {
		// What has no files to copy goes with its slot.
		if u.Hold = nil; !u.GetUnmounted() && u.GetNodeId() != t.GetToNodeId() && (isPin(u.record.GetName()) || u.current().GetExternal()) {
			external := u.current().GetExternal()
			bind(u.user, ensureCopy(u.record, t.GetToNodeId(), t.GetTo(), u.current().GetName()))
			u.current().External = external
		}
	}
	for task := range tx.Snapshot().Whole().TasksByNode(t.GetFromNodeId()) { // those that were to follow the old copy
		if wanted(task) && !model.Started(task) && !global(b.s.Service(task.GetServiceId()).GetSpec()) &&
			slices.ContainsFunc(t.GetVolumes(), func(v *skepv1.TransferredVolume) bool { return mounts(task, mount{name: v.GetName()}) }) {
			slots = append(slots, slotOfTask(task))
		}
	}
	return b.redirect(tx, random, slots, func(task *api.Task) bool { return task.GetNodeId() != t.GetToNodeId() })
}

// switchCopy binds a user, and the others of its copy, to the new copy of a volume.
func (b *book) switchCopy(u use, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume, now time.Time) {
	r, from := u.record, u.current()
	to := ensureCopy(r, t.GetToNodeId(), t.GetTo(), v.GetName())
	to.Id, to.Lost, to.External, to.Empty = v.GetNewId(), false, false, false
	for _, o := range usersOn(r, u.GetNodeId()) {
		if from == nil && o != u.user && sameService(o, u) { // a released replica has no claim to another's backup
			continue
		}
		member := slices.ContainsFunc(t.GetSlots(), func(slot *skepv1.Slot) bool { return sameSlot(slot, o) })
		if !member && from != nil && from.GetNodeId() != t.GetFromNodeId() { // the transfer has not replaced its copy
			continue
		}
		if t.GetFromLost() && from != to && b.s.Node(from.GetNodeId()) != nil && b.independent(o) { // it may return with newer data
			leave(o, from, now, false)
		}
		assigned := o.GetAssigned()
		bind(o, to)
		o.Assigned = assigned
	}
	for _, o := range r.GetUsers() {
		o.Left = slices.DeleteFunc(o.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == to.GetNodeId() })
	}
}

// offer records the volumes of a restore under a new name as found copies.
func offer(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	b := open(tx.Snapshot())
	for _, v := range t.GetVolumes() {
		r := b.get(v.GetName())
		if c := ensureCopy(r, t.GetToNodeId(), t.GetTo(), v.GetName()); !written(r, c) {
			c.Id, c.Found, c.Empty, c.Lost = v.GetNewId(), true, false, false
		}
	}
	return b.save(tx, random)
}
