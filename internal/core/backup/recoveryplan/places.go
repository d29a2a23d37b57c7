// Package recoveryplan decides how a lost swarm is recovered from a backup target: which places its state needs, which
// backup each gets, what is restored next, and what a user is told. Package recoveries has the record. This package has
// no state: its functions read a snapshot or write to a transaction.
package recoveryplan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// maxUnknownSlots bounds the slots of a service whose backups are looked for although the state has no record of them.
const maxUnknownSlots = 16

// Places returns the volumes and directories of a state that still has its nodes, without backups. others are the
// places that no backup can have.
func Places(s *store.Snapshot) (list []*skepv1.RecoveryPlace, others []*skepv1.Place) {
	places := backups.Take(s).Places()
	slices.SortStableFunc(places, func(a, b *skepv1.Place) int { return cmp.Compare(rank(s, a), rank(s, b)) })
	for _, p := range places {
		isLocal := p.GetKind() == skepv1.Place_VOLUME || p.GetKind() == skepv1.Place_DIRECTORY
		if !isLocal || p.GetNodeId() == "" && p.GetCoverage() != skepv1.Place_COVERED {
			others = append(others, p)
			continue
		}
		service := serviceNamed(s, p.GetService())
		for _, slot := range slotsOf(s, service, p) {
			list = add(list, p, nameFor(service, slot, p), slot, isReadOnly(service, p))
		}
	}
	list = keepPending(list, recoveries.Get(s))
	slices.SortStableFunc(list, func(a, b *skepv1.RecoveryPlace) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return list, others
}

// keepPending adds to a list the places that an earlier attempt, which may be nil, still waited for. Its state may have
// forgotten where they were.
func keepPending(list []*skepv1.RecoveryPlace, earlier *skepv1.Recovery) []*skepv1.RecoveryPlace {
	for _, p := range earlier.GetPlaces() {
		isSame := func(o *skepv1.RecoveryPlace) bool {
			return o.GetName() == p.GetName() && (o.GetNodeId() == "" || o.GetNodeId() == p.GetNodeId())
		}
		switch i := slices.IndexFunc(list, isSame); {
		case !recoveries.IsPending(p):
		case i >= 0:
			list[i].NodeId, list[i].Hostname = p.GetNodeId(), p.GetHostname()
		default:
			list = append(list, &skepv1.RecoveryPlace{
				Name: p.GetName(), NodeId: p.GetNodeId(), Hostname: p.GetHostname(), Slots: p.GetSlots(), ReadOnly: p.GetReadOnly(),
			})
		}
	}
	return list
}

// rank orders the uses of places: those with a known node first, and of each the writers before the readers and the jobs.
func rank(s *store.Snapshot, p *skepv1.Place) (n int) {
	service := serviceNamed(s, p.GetService())
	for _, isLater := range []bool{p.GetNodeId() == "", isReadOnly(service, p), service.GetSpec().GetReplicated() == nil} {
		n *= 2
		if isLater {
			n++
		}
	}
	return n
}

func serviceNamed(s *store.Snapshot, name string) *api.Service {
	return volumes.Service(s, &skepv1.Slot{Service: name})
}

func isReadOnly(service *api.Service, p *skepv1.Place) bool {
	return slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return m.GetReadonly() && strings.TrimRight(m.GetTarget(), "/") == p.GetPath()
	})
}

// slotsOf returns the slots of a service that mount a place.
func slotsOf(s *store.Snapshot, service *api.Service, p *skepv1.Place) (slots []*skepv1.Slot) {
	for _, record := range volumes.List(s, p.GetService()) {
		c := record.GetCurrent()
		isThere := c != nil && c.GetNodeId() == p.GetNodeId() && (backups.IsDirectory(p.GetName()) || volumes.Has(c, p.GetName()))
		if isThere && !volumes.Surplus(s, record) {
			slots = append(slots, volumes.SlotOf(record))
		}
	}
	if len(slots) > 0 {
		return slots
	}
	count := uint64(1)
	if strings.Contains(p.GetName(), "{{") {
		count = min(max(uint64(model.Replicas(service.GetSpec())), 1), maxUnknownSlots)
	}
	for n := range count {
		slots = append(slots, &skepv1.Slot{Service: p.GetService(), Slot: n + 1})
	}
	return slots
}

// nameFor returns the name of a place. That of a volume is still a template if no task has started on it.
func nameFor(service *api.Service, slot *skepv1.Slot, p *skepv1.Place) string {
	spec := service.GetSpec()
	t := &api.Task{Spec: spec.GetTask(), ServiceAnnotations: spec.GetAnnotations(), Slot: slot.GetSlot(), ServiceId: service.GetId()}
	if p.GetKind() == skepv1.Place_VOLUME && p.GetNodeId() == "" {
		for _, v := range volumes.Mounted(t, lifecycle.TemplateNode{}) {
			if v.GetSource() == p.GetName() {
				return v.GetName()
			}
		}
	}
	return p.GetName()
}

// add adds the use of a place by a slot to a list.
func add(list []*skepv1.RecoveryPlace, p *skepv1.Place, name string, slot *skepv1.Slot, readOnly bool) []*skepv1.RecoveryPlace {
	i := slices.IndexFunc(list, func(o *skepv1.RecoveryPlace) bool {
		return o.GetName() == name && (o.GetNodeId() == p.GetNodeId() || p.GetNodeId() == "")
	})
	if i < 0 {
		i = len(list)
		list = append(list, &skepv1.RecoveryPlace{Name: name, NodeId: p.GetNodeId(), Hostname: p.GetHostname(), ReadOnly: true})
	}
	if !recoveries.Lists(list[i], slot.GetService(), slot.GetSlot()) {
		list[i].Slots = append(list[i].Slots, slot)
	}
	list[i].ReadOnly = list[i].GetReadOnly() && readOnly
	return list
}

// Title names a place in a sentence.
func Title(p *skepv1.RecoveryPlace) string {
	if recoveries.IsDirectory(p) {
		return p.GetName()
	}
	return "volume " + p.GetName()
}

// HasFiles reports whether a place has a backup that can be restored.
func HasFiles(p *skepv1.RecoveryPlace) bool { return p.GetBackup() != nil && !p.GetDump() }

// Bytes returns the size of the backups and the images that a recovery restores.
func Bytes(r *skepv1.Recovery) (sum uint64) {
	counted := map[string]bool{}
	for _, p := range r.GetPlaces() {
		if id := p.GetBackup().GetSnapshot(); HasFiles(p) && !counted[id] {
			sum, counted[id] = sum+p.GetBackupBytes(), true
		}
	}
	for _, i := range r.GetImages() {
		sum += i.GetBytes()
	}
	return sum
}
