package volumes

import (
	"cmp"
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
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
func (b *book) initialPrimary(spec *api.ServiceSpec) uint64 {
	slots := b.slots(spec.GetAnnotations().GetName())
	if len(slots) == 0 {
		return b.inheritedPrimary(spec)
	}
	lowest := first(slots, func(slot *skepv1.Slot) bool {
		return slices.ContainsFunc(b.uses(slot), func(u use) bool { return hasWritten(u.user) })
	})
	if lowest.GetSlot() == 1 {
		return 0
	}
	return lowest.GetSlot()
}

func hasWritten(u *user) bool { return u.GetNodeId() != "" && writes(u) && !u.GetUnmounted() }

// inheritedPrimary returns the primary slot of another service whose volume a new service mounts only in the slot with
// that number, as after a rename. It returns 0 if there is none.
func (b *book) inheritedPrimary(spec *api.ServiceSpec) uint64 {
	service := &api.Service{Spec: spec}
	numbered := func(m mount) bool { return m.perSlot() && !isPin(m.name) }
	if !slices.ContainsFunc(mountsOf(standIn(service, 1)), numbered) {
		return 0
	}
	for _, other := range primaries().List(b.s, "") {
		for _, m := range mountsOf(standIn(service, other.GetSlot())) {
			if u := userOf(b.get(m.name), other); numbered(m) && u != nil && writes(u) {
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
func (b *book) position(slot Slot) uint64 {
	primary, known := b.primary[slot.GetService()]
	if !known {
		primary = Primary(b.s, slot.GetService())
		b.primary[slot.GetService()] = primary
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
	b, list := open(s), List(s, service)
	slices.SortFunc(list, func(x, y *skepv1.SlotVolumes) int { return cmp.Compare(b.position(x), b.position(y)) })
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
	return service != nil && !Surplus(s, slot) && (model.OneOffOf(service.GetSpec().GetAnnotations()) == "" || len(Wanted(s, slot)) > 0)
}

// notePrimary updates the primary slot of a service from its tasks and from the records that have been loaded.
func (b *book) notePrimary(service *api.Service) {
	spec, name := service.GetSpec(), model.NameOf(service)
	stored, single := Primary(b.s, name), spec.GetReplicated().GetReplicas() == 1
	if !b.s.Allows(feature.LevelPrimarySlots) || spec.GetReplicated() == nil || stored != 0 && !single {
		return
	}
	lowest, highest := SlotRange(b.s, service)
	slot := &skepv1.Slot{Service: name, Slot: lowest}
	wrote := slices.ContainsFunc(b.sorted(), func(r *record) bool { return hasWritten(userOf(r, slot)) })
	switch {
	case wrote && (single && lowest == highest || stored == 0 && lowest > 1):
	case stored == 0 && len(b.changed()) > 0 && len(b.slots(name)) == 0: // its first claim
		slot.Slot = b.inheritedPrimary(spec)
	default:
		return
	}
	if slot.GetSlot() != stored {
		b.newPrimary = slot
	}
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
func (b *book) savePrimary(tx *store.Tx, random io.Reader) error {
	if b.newPrimary == nil {
		return nil
	}
	return primaries().Put(tx, random, b.newPrimary.GetService(), b.newPrimary)
}

// forgetPrimary removes the record of a primary slot that is no longer a user of any volume.
func forgetPrimary(tx *store.Tx, slot Slot) error {
	resource := primaries().Resource(tx.Snapshot().Whole(), slot.GetService())
	if resource == nil || primaries().Decode(resource).GetSlot() != slot.GetSlot() {
		return nil
	}
	return tx.Remove(model.Resources, resource.GetId())
}
