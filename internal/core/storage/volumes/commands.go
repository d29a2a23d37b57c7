package volumes

import (
	"io"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has what the commands for the data of a slot have in common, and Dismiss.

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
	rs := open(s)
	for _, u := range slices.Concat(rs.uses(slot), rs.mountedUses(slot)) {
		if !isPin(u.record.GetName()) {
			names = append(names, u.record.GetName())
		}
	}
	return names
}

// mountedUses returns the uses of the volumes that a slot's next task mounts, and adds those that it has not started on.
// For a removed service it returns the last ones.
func (rs *recordSet) mountedUses(slot Slot) (list []use) {
	service := Service(rs.s, slot)
	if service == nil || !Tracked(service.GetSpec()) {
		return inUse(rs.uses(slot))
	}
	for _, m := range mountsOf(standIn(service, slot.GetSlot())) {
		if rs.recordable(service, slot, m) {
			list = append(list, rs.ensureConsumer(slot, m))
		}
	}
	return list
}

// Dismiss accepts the copies of a slot's volumes as they are: those that are not in use are no longer reported, and never
// adopted.
func Dismiss(tx *store.Tx, random io.Reader, slot Slot) error {
	rs := open(tx.Snapshot())
	for _, u := range rs.uses(slot) {
		retireFound(u.record)
		for _, c := range u.record.GetCopies() {
			c.Rejoined = false
		}
		mounted := !rs.isFormer(u.consumer) // otherwise, how others share it is not this slot's concern
		for _, o := range u.record.GetUsers() {
			isSelf := o == u.consumer
			isPeer := o.GetNodeId() == u.GetNodeId() && !sameService(o, u)
			o.Accepted = o.GetAccepted() || mounted || isSelf
			if isSelf || isPeer {
				o.Left = nil
			}
		}
	}
	return rs.save(tx, random)
}

// redirect stores a decision about some slots, so that none of their earlier tasks reverses it. It stops the assigned
// tasks that stop selects.
func (rs *recordSet) redirect(tx *store.Tx, random io.Reader, slots []Slot, stop func(*api.Task) bool) error {
	for _, slot := range slots {
		service, tasks := Service(rs.s, slot), Tasks(tx.Snapshot().Whole(), slot)
		for _, r := range rs.sorted() {
			if u := consumerOf(r, slot); u != nil && service != nil {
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
	return rs.save(tx, random)
}

// excludeStarted keeps the tasks that have started from binding a consumer to their nodes.
func excludeStarted(u *consumer, tasks []*api.Task) {
	for _, t := range tasks {
		if model.Started(t) && (u.GetAfter() == nil || createdAt(t).After(u.GetAfter().AsTime())) {
			u.After = timestamppb.New(createdAt(t))
		}
	}
}

// Mounts reports whether the next task of a slot mounts a volume. service may be nil.
func Mounts(service *api.Service, slot Slot, volume string) bool {
	return service != nil && mounts(standIn(service, slot.GetSlot()), mount{name: volume})
}
