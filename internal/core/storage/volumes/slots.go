package volumes

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file presents the records by slot, which is the unit of transfers and backups, and what users name.

// Slot is a message that names a slot.
type Slot interface {
	GetService() string
	GetSlot() uint64
}

// SlotOf returns the slot that a message names.
func SlotOf(slot Slot) *skepv1.Slot {
	return &skepv1.Slot{Service: slot.GetService(), Slot: slot.GetSlot()}
}

func slotOfTask(t *api.Task) *skepv1.Slot {
	return &skepv1.Slot{Service: t.GetServiceAnnotations().GetName(), Slot: t.GetSlot()}
}

func sameService(a, b Slot) bool { return strings.EqualFold(a.GetService(), b.GetService()) }

func sameSlot(a, b Slot) bool { return a.GetSlot() == b.GetSlot() && sameService(a, b) }

// SlotName returns SERVICE.SLOT.
func SlotName(slot Slot) string {
	return slot.GetService() + "." + strconv.FormatUint(slot.GetSlot(), 10)
}

// Service returns the service that has a slot's name now, or nil.
func Service(s *store.Snapshot, slot Slot) *api.Service {
	service, _ := s.Named(model.Services, slot.GetService()).(*api.Service)
	return service
}

// ServiceOf returns the name of the service that a slot's index, record, transfer, hold, standby or backup status, or a
// primary slot, belongs to, and "" for other resources.
func ServiceOf(r *api.Resource) string {
	if r.GetKind() == model.PrimarySlotKind {
		return primaries().Decode(r).GetService()
	}
	kinds := []string{
		model.VolumeIndexKind, model.SlotVolumesKind, model.TransferKind, model.RestoreHoldKind, model.StandbyKind, model.BackupKind,
	}
	if !slices.Contains(kinds, r.GetKind()) {
		return ""
	}
	if parts := strings.Split(r.GetAnnotations().GetName(), "/"); len(parts) == 3 {
		return parts[1]
	}
	return ""
}

// sees reports whether a slot is within a snapshot's scope.
func sees(s *store.Snapshot, slot Slot) bool {
	return !s.Scoped() ||
		s.Sees(&api.Resource{Kind: model.VolumeIndexKind, Annotations: &api.Annotations{Name: model.VolumeIndexKind + "/" + slotKey(slot)}})
}

// Find returns the volumes of a slot, or nil if it has used none. The caller owns the result.
func Find(s *store.Snapshot, service string, number uint64) *skepv1.SlotVolumes {
	slot := &skepv1.Slot{Service: service, Slot: number}
	if !sees(s, slot) {
		return nil
	}
	return view(slot, open(s).uses(slot))
}

// List is Find for all slots of the service with a name, or of all services for "", by name and slot.
func List(s *store.Snapshot, service string) []*skepv1.SlotVolumes {
	return open(s).list(s, service)
}

// views describes those of some slots that are within the scope of s, and have used a volume.
func (rs *recordSet) views(s *store.Snapshot, slots []*skepv1.Slot) (list []*skepv1.SlotVolumes) {
	for _, slot := range slots {
		if !sees(s, slot) {
			continue
		}
		if v := view(slot, rs.uses(slot)); v != nil {
			list = append(list, v)
		}
	}
	return list
}

// inUse returns the uses that a slot's service still mounts. Without any, it returns those on the node of the last.
func inUse(uses []use) []use {
	mounted := slices.DeleteFunc(slices.Clone(uses), func(u use) bool { return u.GetUnmounted() })
	if len(mounted) > 0 || len(uses) == 0 {
		return mounted
	}
	last := slices.MaxFunc(uses, func(a, b use) int { return a.GetAfter().AsTime().Compare(b.GetAfter().AsTime()) })
	return slices.DeleteFunc(slices.Clone(uses), func(u use) bool { return u.GetNodeId() != last.GetNodeId() })
}

// view returns the description of a slot with some uses, or nil without any.
func view(slot Slot, uses []use) *skepv1.SlotVolumes {
	main := inUse(uses)
	if len(main) == 0 {
		return nil
	}
	lead := cmp.Or(
		first(main, func(u use) bool { return writes(u.consumer) && u.current() != nil }),
		first(main, func(u use) bool { return writes(u.consumer) }),
		main[0])
	v := &skepv1.SlotVolumes{
		Service: cmp.Or(lead.GetService(), slot.GetService()), Slot: slot.GetSlot(), ServiceId: lead.GetServiceId(), After: lead.GetAfter(),
		Stay: lead.GetStay(), Protected: lead.GetProtected(), Guarded: lead.GetGuarded(),
	}
	if c := lead.current(); c != nil {
		v.Current = &skepv1.VolumeCopy{NodeId: c.GetNodeId(), Hostname: c.GetHostname()}
	}
	for _, u := range uses {
		v.Held = cmp.Or(v.GetHeld(), u.GetHold().GetText())
		switch c := u.current(); {
		case c == nil:
		case !slices.Contains(main, u):
			v.Unmounted = addTo(v.GetUnmounted(), u, c, nil)
		case c.GetNodeId() == v.GetCurrent().GetNodeId():
			addTo([]*skepv1.VolumeCopy{v.GetCurrent()}, u, c, nil)
			v.Current.Lost = v.GetCurrent().GetLost() || c.GetLost()
		}
		for _, left := range u.GetLeft() {
			v.Others = addTo(v.GetOthers(), u, copyOn(u.record, left.GetNodeId()), left)
		}
	}
	return v
}

// addTo adds a copy to the entry of its node in a list. left is nil for a copy that the consumer is bound to.
func addTo(list []*skepv1.VolumeCopy, u use, c *nodeCopy, left *skepv1.FormerUse) []*skepv1.VolumeCopy {
	if isPin(u.record.GetName()) || c.GetExternal() {
		return list
	}
	entry := first(list, func(o *skepv1.VolumeCopy) bool {
		return o.GetNodeId() == c.GetNodeId() && (left == nil || o.GetLost() == left.GetLost())
	})
	if entry == nil {
		entry = &skepv1.VolumeCopy{NodeId: c.GetNodeId(), Hostname: c.GetHostname(), LeftAt: left.GetAt(), Lost: left.GetLost()}
		list = append(list, entry)
	}
	entry.Volumes = append(entry.Volumes, &skepv1.LocalVolume{Source: u.GetSource(), Name: c.GetName(), Id: c.GetId()})
	return list
}

// Names returns the names of a copy's volumes, separated by commas.
func Names(c *skepv1.VolumeCopy) string {
	names := make([]string, len(c.GetVolumes()))
	for i, v := range c.GetVolumes() {
		names[i] = v.GetName()
	}
	return strings.Join(names, ", ")
}

func named(list []*skepv1.LocalVolume, name string) *skepv1.LocalVolume {
	return first(list, func(v *skepv1.LocalVolume) bool { return v.GetName() == name })
}

// Has reports whether a copy, which may be nil, includes a volume.
func Has(c *skepv1.VolumeCopy, name string) bool { return named(c.GetVolumes(), name) != nil }

// Writes reports whether a slot writes to one of the volumes of a copy.
func Writes(s *store.Snapshot, slot Slot, c *skepv1.VolumeCopy) bool {
	return slices.ContainsFunc(open(s).uses(slot), func(u use) bool {
		return hasWritten(u.consumer) && u.GetNodeId() == c.GetNodeId() && Has(c, u.current().GetName())
	})
}

// HasWritten reports whether a slot has written to a copy on a node, even one that its service no longer mounts.
func HasWritten(s *store.Snapshot, slot Slot, nodeID string) bool {
	return slices.ContainsFunc(open(s).uses(slot), func(u use) bool { return writes(u.consumer) && u.GetNodeId() == nodeID })
}

// NodeInUse returns the name of the node on which a slot uses one of the volumes of a copy, or "". That is the node of
// its current copy, unless its volumes are apart.
func NodeInUse(s *store.Snapshot, slot Slot, c *skepv1.VolumeCopy) string {
	for _, u := range open(s).uses(slot) {
		if Has(c, u.current().GetName()) {
			return u.current().GetHostname()
		}
	}
	return ""
}

// ReadsInstead returns the node of a slot's data if its task runs on a copy elsewhere, which it only reads. Otherwise it
// returns nil. lost is set if that node no longer has the data.
func ReadsInstead(s *store.Snapshot, slot Slot, c *skepv1.VolumeCopy) (_ *api.Node, lost bool) {
	t := first(Tasks(s, slot), func(t *api.Task) bool { return runs(s, t) && t.GetNodeId() == c.GetNodeId() })
	u := first(open(s).uses(slot), func(u use) bool {
		return u.GetNodeId() != c.GetNodeId() && Has(c, u.current().GetName()) && onlyReads(t, u.record.GetName())
	})
	return s.Node(u.GetNodeId()), u.consumer != nil && u.current().GetLost()
}

// Tasks returns the tasks of a slot.
func Tasks(s *store.Snapshot, slot Slot) []*api.Task {
	service := Service(s, slot)
	if service == nil {
		return nil
	}
	tasks := slices.Collect(s.TasksByService(service.GetId()))
	return slices.DeleteFunc(tasks, func(t *api.Task) bool { return t.GetSlot() != slot.GetSlot() })
}

// Wanted returns the tasks of a slot that have not ended and are not being stopped.
func Wanted(s *store.Snapshot, slot Slot) []*api.Task {
	return slices.DeleteFunc(Tasks(s, slot), func(t *api.Task) bool { return !wanted(t) })
}

// wanted reports whether a task has not ended and is not being stopped.
func wanted(t *api.Task) bool {
	return t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(t.GetStatus().GetState())
}

// wantedOn reports whether a slot has a wanted task on a node.
func wantedOn(s *store.Snapshot, slot Slot, nodeID string) bool {
	return slices.ContainsFunc(Wanted(s, slot), func(t *api.Task) bool { return t.GetNodeId() == nodeID })
}

// runs reports whether a task is wanted, and runs on a reachable node.
func runs(s *store.Snapshot, t *api.Task) bool {
	return wanted(t) && t.GetStatus().GetState() == api.TaskState_RUNNING && !down(s.Node(t.GetNodeId()))
}

// runningOn returns the node that runs a slot's task, or nil if no reachable node does.
func runningOn(s *store.Snapshot, slot Slot) *api.Node {
	return s.Node(first(Tasks(s, slot), func(t *api.Task) bool { return runs(s, t) }).GetNodeId())
}

func createdAt(t *api.Task) time.Time { return t.GetMeta().GetCreatedAt().AsTime() }

// down reports whether a node is down, or not in the swarm.
func down(n *api.Node) bool { return n == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN }

// unavailable reports whether a node is down or drained.
func unavailable(n *api.Node) bool {
	return down(n) || n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN
}

// Absence says that the node of a copy is not in the swarm, and whether a new node has its name.
func Absence(s *store.Snapshot, c *skepv1.VolumeCopy) string {
	if len(slices.Collect(s.NodesByHostname(c.GetHostname()))) > 0 {
		return "is not in the swarm (another node has its name)"
	}
	return "is not in the swarm"
}
