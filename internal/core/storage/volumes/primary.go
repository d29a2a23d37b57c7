package volumes

import (
	"cmp"
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file records the primary slot of a service: the last one that wrote to its volumes as the only replica. Until
// one has, a service gets a primary slot only if its data is not in slot 1.

func primaries() store.Collection[*skepv1.Slot] {
	return store.Collection[*skepv1.Slot]{Kind: model.PrimarySlotKind, Description: "the slot that has the data of a service"}
}

// Primary returns the primary slot of the service with a name, which may have been removed, or 0 if it has none.
func Primary(s *store.Snapshot, service string) uint64 {
	return primaries().Get(s.Whole(), service).GetSlot()
}

// KeptSlot returns the slot that scaling must fill first and remove last, or 0. That is the primary slot of a service
// that would wait for its data with one replica.
func KeptSlot(s *store.Snapshot, spec *api.ServiceSpec) uint64 {
	single := &api.ServiceSpec{
		Annotations: spec.GetAnnotations(), Task: spec.GetTask(),
		Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
	}
	if spec.GetReplicated() == nil || !Protects(s, single) {
		return 0
	}
	if own := Primary(s, spec.GetAnnotations().GetName()); own != 0 {
		return own
	}
	return open(s).initialPrimary(spec)
}

// initialPrimary returns the slot with the data of a service that has no primary slot yet: the lowest that has written,
// or the one that a new service inherits. It returns 0 for slot 1, which scaling fills first anyway.
func (rs *recordSet) initialPrimary(spec *api.ServiceSpec) uint64 {
	slots := rs.slots(spec.GetAnnotations().GetName())
	if len(slots) == 0 {
		return rs.inheritedPrimary(spec)
	}
	lowest := first(slots, func(slot *skepv1.Slot) bool {
		return slices.ContainsFunc(rs.uses(slot), func(u use) bool { return hasWritten(u.consumer) })
	})
	if lowest.GetSlot() == 1 {
		return 0
	}
	return lowest.GetSlot()
}

func hasWritten(u *consumer) bool { return u.GetNodeId() != "" && writes(u) && !u.GetUnmounted() }

// inheritedPrimary returns the primary slot of another service whose volume a new service mounts only in the slot with
// that number, as after a rename. It returns 0 if there is none.
func (rs *recordSet) inheritedPrimary(spec *api.ServiceSpec) uint64 {
	service := &api.Service{Spec: spec}
	numbered := func(m mount) bool { return m.perSlot() && !isPin(m.name) }
	if !slices.ContainsFunc(mountsOf(standIn(service, 1)), numbered) {
		return 0
	}
	for _, other := range primaries().List(rs.s, "") {
		for _, m := range mountsOf(standIn(service, other.GetSlot())) {
			if u := consumerOf(rs.get(m.name), other); numbered(m) && u != nil && writes(u) {
				return other.GetSlot()
			}
		}
	}
	return 0
}

// firstSlot returns the slot of a service's first task.
func firstSlot(s *store.Snapshot, spec *api.ServiceSpec) uint64 {
	return max(lowestSlot(spec), KeptSlot(s, spec))
}

// position returns the place of a slot among the replicas of its service: 1 for the primary slot, and then the others by
// number.
func (rs *recordSet) position(slot Slot) uint64 {
	primary, known := rs.primary[slot.GetService()]
	if !known {
		primary = Primary(rs.s, slot.GetService())
		rs.primary[slot.GetService()] = primary
	}
	switch number := slot.GetSlot(); {
	case number == 0 || number > primary:
		return number
	case number == primary:
		return 1
	default:
		return number + 1
	}
}

// Replicas is List for one service, with its primary slot first.
func Replicas(s *store.Snapshot, service string) []*skepv1.SlotVolumes {
	rs, list := open(s), List(s, service)
	slices.SortFunc(list, func(x, y *skepv1.SlotVolumes) int { return cmp.Compare(rs.position(x), rs.position(y)) })
	return list
}

// ScaledDown reports whether a slot has no task, and its service has too few replicas to give it one.
func ScaledDown(s *store.Snapshot, slot Slot) bool {
	return open(s).position(slot) > Service(s, slot).GetSpec().GetReplicated().GetReplicas() && len(Wanted(s, slot)) == 0
}

// Surplus reports whether a service runs with fewer replicas, and without a slot. Nothing depends on that slot's data.
func Surplus(s *store.Snapshot, slot Slot) bool {
	return Service(s, slot).GetSpec().GetReplicated().GetReplicas() > 0 && ScaledDown(s, slot)
}

// Needed reports whether a task can be expected to start in a slot: its service exists, it is not Surplus, and it is not
// that of a one-off command that has ended.
func Needed(s *store.Snapshot, slot Slot) bool {
	service := Service(s, slot)
	isEndedCommand := workload.OneOffOf(service.GetSpec().GetAnnotations()) != "" && len(Wanted(s, slot)) == 0
	return service != nil && !Surplus(s, slot) && !isEndedCommand
}

// notePrimary updates the primary slot of a service from its tasks and from the records that have been loaded.
func (rs *recordSet) notePrimary(service *api.Service) {
	spec, name := service.GetSpec(), model.NameOf(service)
	stored, single := Primary(rs.s, name), spec.GetReplicated().GetReplicas() == 1
	mayChange := spec.GetReplicated() != nil && (stored == 0 || single)
	if !mayChange {
		return
	}
	lowest, highest := SlotRange(rs.s, service)
	slot := &skepv1.Slot{Service: name, Slot: lowest}
	wrote := slices.ContainsFunc(rs.sorted(), func(r *record) bool { return hasWritten(consumerOf(r, slot)) })
	isOnlyReplica := single && lowest == highest
	beginsLater := stored == 0 && lowest > 1
	switch {
	case wrote && (isOnlyReplica || beginsLater):
	case stored == 0 && len(rs.changed()) > 0 && len(rs.slots(name)) == 0: // its first claim
		slot.Slot = rs.inheritedPrimary(spec)
	default:
		return
	}
	if slot.GetSlot() != stored {
		rs.setPrimary(slot)
	}
}

// setPrimary makes a slot the primary slot of its service when the records are saved.
func (rs *recordSet) setPrimary(slot *skepv1.Slot) {
	rs.newPrimary, rs.primary[slot.GetService()] = slot, slot.GetSlot()
}

// SlotRange returns the lowest and the highest slot of a replicated service that scaling has not removed, or zeros.
func SlotRange(s *store.Snapshot, service *api.Service) (lowest, highest uint64) {
	for t := range s.TasksByService(service.GetId()) {
		if t.GetDesiredState() != api.TaskState_REMOVE {
			lowest, highest = min(cmp.Or(lowest, t.GetSlot()), t.GetSlot()), max(highest, t.GetSlot())
		}
	}
	return lowest, highest
}

// savePrimary stores the result of notePrimary.
func (rs *recordSet) savePrimary(tx *store.Tx, random io.Reader) error {
	if rs.newPrimary == nil {
		return nil
	}
	return primaries().Put(tx, random, rs.newPrimary.GetService(), rs.newPrimary)
}

// forgetPrimary removes the record of a primary slot that is no longer a consumer of any volume.
func forgetPrimary(tx *store.Tx, slot Slot) error {
	resource := primaries().Resource(tx.Snapshot().Whole(), slot.GetService())
	if resource == nil || primaries().Decode(resource).GetSlot() != slot.GetSlot() {
		return nil
	}
	return tx.Remove(model.Resources, resource.GetId())
}
