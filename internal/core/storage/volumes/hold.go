package volumes

import (
	"cmp"
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file changes the records for transfers and backups.

// Hold stops the tasks of a slot, and keeps new ones from being placed or started. A slot that is restored before it has
// used any volume becomes a protected consumer of those that are named.
func Hold(tx *store.Tx, random io.Reader, slot Slot, hold *skepv1.VolumeHold, names ...string) error {
	rs := open(tx.Snapshot())
	uses := rs.uses(slot)
	if len(uses) == 0 {
		for _, name := range names {
			u := rs.ensureConsumer(slot, mount{name: name, source: name})
			u.Protected, uses = true, append(uses, u)
		}
	}
	for _, u := range uses {
		u.Hold = hold
	}
	return rs.redirect(tx, random, []Slot{slot}, func(*api.Task) bool { return true })
}

// Unhold lets a slot start on the copy that it had. One that has none waits for a user's decision.
func Unhold(tx *store.Tx, random io.Reader, slot Slot) error {
	rs := open(tx.Snapshot())
	uses := rs.uses(slot)
	var hold *skepv1.VolumeHold
	if view(slot, uses).GetCurrent() == nil {
		hold = &skepv1.VolumeHold{Text: "its data was not restored: run `skep volume restore " + SlotName(slot) + "` again, " +
			"or start without the data with `skep volume release " + SlotName(slot) + "`"}
	}
	for _, u := range uses {
		u.Hold = hold
		if u.GetUnmounted() && len(inUse(uses)) < len(uses) {
			u.Hold = nil
		}
	}
	return rs.save(tx, random)
}

// AwaitedRestore returns why a hold of package holds or a recovery keeps a task from a node, or "". nodeID is ""
// for any node.
func AwaitedRestore(s *store.Snapshot, t *api.Task, nodeID string) string {
	if t.GetServiceId() == "" {
		return ""
	}
	why := recoveries.Holds(s, &api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}, t.GetSlot())
	if holds := holds.List(s); len(holds) > 0 {
		why = cmp.Or(holds.Why(t.GetServiceAnnotations().GetName(), nodeID, Places(t)), why)
	}
	return why
}

// Places returns the names of a task's volumes, and the paths of its bind mounts that may hold data.
func Places(t *api.Task) []string {
	places := Shared(t)
	for _, b := range hostdirs.Binds(t.GetSpec()) {
		places = append(places, b.Path)
	}
	return places
}

// StopUsers stops the tasks on a node that mount one of some places. It lets those of jobs finish.
func StopUsers(tx *store.Tx, nodeID string, places []string) error {
	s := tx.Snapshot().Whole()
	for _, t := range slices.Collect(s.TasksByNode(nodeID)) {
		if wanted(t) && !model.IsJob(s.Service(t.GetServiceId()).GetSpec()) && holds.Overlap(places, Places(t)) {
			if err := evict(tx, t); err != nil {
				return err
			}
		}
	}
	return nil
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

// Switch binds all consumers of the copies that a transfer replaces to the new ones, and ends the holds of its slots.
func Switch(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	if len(t.GetSlots()) == 0 { // a restore under a new name, which its first consumer adopts
		return offer(tx, random, t)
	}
	rs := open(tx.Snapshot())
	var slots []Slot
	var uses []use
	for _, slot := range t.GetSlots() {
		slots, uses = append(slots, slot), append(uses, rs.uses(slot)...)
	}
	if from := t.GetBackup(); from.GetPrimary() && !Surplus(rs.s, from.GetSlot()) {
		rs.setPrimary(from.GetSlot())
	}
	takesOldCopy := t.GetKind() != skepv1.VolumeTransfer_RESTORE && t.GetFromNodeId() != ""
	for _, v := range t.GetVolumes() {
		u := first(uses, func(u use) bool { return u.GetNodeId() == t.GetFromNodeId() && u.current().GetName() == v.GetName() })
		if u.consumer == nil && takesOldCopy { // the slots that used this volume have stopped mounting it
			u.record = rs.get(v.GetName())
			u.consumer = first(u.record.GetUsers(), func(o *consumer) bool { return o.GetNodeId() == t.GetFromNodeId() })
		}
		if u.consumer == nil {
			u = rs.ensureConsumer(slots[0], mount{name: v.GetName(), source: v.GetName()})
			u.Protected = u.GetProtected() || Service(rs.s, u) == nil
		}
		rs.switchCopy(u, t, v, tx.Now())
		if t.GetKind() == skepv1.VolumeTransfer_FAILOVER {
			supersede(u.record, v.GetOldId())
		}
	}
	for _, u := range uses {
		u.Hold = nil
		hasNoFiles := isPin(u.record.GetName()) || u.current().GetExternal()
		if hasNoFiles && !u.GetUnmounted() && u.GetNodeId() != t.GetToNodeId() { // it goes with its slot
			external := u.current().GetExternal()
			bind(u.consumer, ensureCopy(u.record, t.GetToNodeId(), t.GetTo(), u.current().GetName()))
			u.current().External = external
		}
	}
	for task := range tx.Snapshot().Whole().TasksByNode(t.GetFromNodeId()) { // those that were to follow the old copy
		isPending := wanted(task) && !model.Started(task) && !global(rs.s.Service(task.GetServiceId()).GetSpec())
		isMounted := func(v *skepv1.TransferredVolume) bool { return mounts(task, mount{name: v.GetName()}) }
		if isPending && slices.ContainsFunc(t.GetVolumes(), isMounted) {
			slots = append(slots, slotOfTask(task))
		}
	}
	return rs.redirect(tx, random, slots, func(task *api.Task) bool { return task.GetNodeId() != t.GetToNodeId() })
}

// switchCopy binds a consumer, and the others of its copy, to the new copy of a volume. That replaces the old one as
// the home.
func (rs *recordSet) switchCopy(u use, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume, now time.Time) {
	r, from := u.record, u.current()
	to := ensureCopy(r, t.GetToNodeId(), t.GetTo(), v.GetName())
	to.Id, to.Lost, to.External, to.Empty = v.GetNewId(), false, false, false
	replaced := from == nil || from.GetNodeId() == t.GetFromNodeId()
	mayReturn := t.GetFromLost() && from != to && rs.s.Node(from.GetNodeId()) != nil && !from.GetLost() // with newer data
	for _, o := range consumersOn(r, u.GetNodeId()) {
		isSibling := o != u.consumer && sameService(o, u)
		isOtherReplica := from == nil && isSibling && !rs.shares(o) // it has backups of its own
		isMember := slices.ContainsFunc(t.GetSlots(), func(slot *skepv1.Slot) bool { return sameSlot(slot, o) })
		if isOtherReplica || !isMember && !replaced {
			continue
		}
		missesWrites := t.GetKind() == skepv1.VolumeTransfer_FAILOVER && rs.isMainWriter(o) // even if its service was removed
		if mayReturn && (rs.isServiceWriter(o) || missesWrites) {
			leave(o, from, now, false)
		}
		assigned := o.GetAssigned()
		bind(o, to)
		o.Assigned = assigned
		if service := Service(rs.s, o); service != nil { // or a completed task of a job would bind it to the old node again
			belongTo(o, service)
			excludeStarted(o, Tasks(rs.s, o))
		}
	}
	if from.GetFound() && from != to { // only extra replicas have written to it
		from.Found, to.Found = false, true
	}
	for _, o := range r.GetUsers() {
		o.Left = slices.DeleteFunc(o.Left, func(f *skepv1.FormerUse) bool { return f.GetNodeId() == to.GetNodeId() })
	}
	if replaced && from != nil && from == homeOf(r) {
		setHome(r, to)
	}
	rs.offerHome(u)
}

// offer records the volumes of a restore under a new name as found copies.
func offer(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	rs := open(tx.Snapshot())
	for _, v := range t.GetVolumes() {
		r := rs.get(v.GetName())
		if c := ensureCopy(r, t.GetToNodeId(), t.GetTo(), v.GetName()); !written(r, c) {
			c.Id, c.Found, c.Empty, c.Lost = v.GetNewId(), true, false, false
		}
	}
	return rs.save(tx, random)
}
