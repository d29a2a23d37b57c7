package backups

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/hostdirs"
	"github.com/skep-dev/skep/internal/core/hostpath"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file assigns each place of an inventory to the backups of one slot.

// siteOf returns a record with the node on which a service's tasks are, or were last; nil if none has started.
func (inv *Inventory) siteOf(service *api.Service) (record *skepv1.SlotVolumes, isSpread bool) {
	started := slices.Collect(maps.Values(lastStarted(slices.Collect(inv.s.TasksByService(service.GetId())))))
	nodes := map[string]bool{}
	for t := range inv.s.TasksByService(service.GetId()) {
		if t.GetDesiredState() == api.TaskState_RUNNING && t.GetStatus().GetState() == api.TaskState_RUNNING {
			nodes[t.GetNodeId()] = true
		}
	}
	if len(nodes) > 1 {
		return nil, true
	}
	nodeID, hostname := hostdirs.LastNode(inv.s, model.NameOf(service))
	if len(nodes) == 1 {
		nodeID = slices.Collect(maps.Keys(nodes))[0]
	} else if len(started) > 0 {
		nodeID = slices.MaxFunc(started, created).GetNodeId()
	}
	if nodeID == "" {
		return nil, false
	}
	for _, record := range volumes.Replicas(inv.s, model.NameOf(service)) {
		if record.GetCurrent().GetNodeId() == nodeID {
			return record, false
		}
	}
	hostname = cmp.Or(inv.s.Node(nodeID).GetDescription().GetHostname(), hostname, nodeID)
	return &skepv1.SlotVolumes{Service: model.NameOf(service), Slot: 1, Current: &skepv1.VolumeCopy{NodeId: nodeID, Hostname: hostname}}, false
}

// addOwnSlots adds the backups that the labels of a service configure. uses are its places.
func (inv *Inventory) addOwnSlots(service *api.Service, uses []*use) {
	c := selectionOf(service.GetSpec(), inv.all)
	if !c.hasOwn {
		return
	}
	var own []*Slot
	for _, slot := range Slots(inv.s, service) {
		own = append(own, &slot)
		for _, v := range slot.Volumes {
			if at := (location{slot.NodeID(), v.GetName()}); !c.dumps() && inv.stored[at] == nil {
				inv.stored[at] = &slot
			}
		}
	}
	if c.dumps() && len(own) == 0 && !volumespec.HasLocalVolume(c.spec.GetTask()) {
		if record, _ := inv.siteOf(service); record != nil {
			own = append(own, new(newSlot(inv.s, service, record)))
		}
	}
	for _, u := range uses {
		if !u.isStorable() || !c.ownStores(u.Place, u.mount) || u.GetKind() == skepv1.Place_VOLUME && u.mount.GetReadonly() && c.all != nil {
			continue // a volume that it only reads is left to its writer
		}
		i := slices.IndexFunc(own, func(slot *Slot) bool { return slot.NodeID() == u.GetNodeId() && !slot.Surplus })
		if i < 0 && inv.stored[u.location()] == nil {
			i, own = len(own), append(own, new(newSlot(inv.s, service, u.record)))
		}
		if i >= 0 {
			inv.store(own[i], u)
		}
	}
	inv.slots = append(inv.slots, own...)
}

// store adds a place to the backups of a slot, unless those of another have it.
func (inv *Inventory) store(slot *Slot, u *use) {
	if inv.stored[u.location()] != nil {
		return
	}
	inv.stored[u.location()] = slot
	if u.volume != nil {
		slot.Volumes = append(slot.Volumes, u.volume)
	}
	// A place that has outgrown the limit must not drop out of its backups.
	isLimited := !Contains(slot.Status.GetGood(), u.GetName()) && !slices.ContainsFunc(inv.uses, func(other *use) bool {
		return other.location() == u.location() && slices.Contains(other.include, other.GetPath())
	})
	slot.Places = append(slot.Places, &skepv1.PlaceOrder{Name: u.GetName(), Limited: isLimited})
}

// addGroups adds the backups of --all. The slots of a stack that write to common places form a group, which is stored in
// one snapshot: each of them then has all its data from one moment, and nothing is stored twice.
func (inv *Inventory) addGroups() {
	if inv.all == nil {
		return
	}
	var groups [][]*use
	for _, u := range inv.uses {
		if !u.isStorable() || inv.stored[u.location()] != nil {
			continue
		}
		merged := []*use{u}
		groups = slices.DeleteFunc(groups, func(group []*use) bool {
			isLinked := sameOwner(group[0], u) && slices.ContainsFunc(group, u.isLinked)
			if isLinked {
				merged = slices.Concat(group, merged)
			}
			return isLinked
		})
		groups = append(groups, merged)
	}
	slots := make([]*Slot, len(groups))
	for i, group := range groups {
		slots[i] = inv.groupSlot(group)
	}
	for _, readOnly := range []bool{false, true} { // a place is stored with the other data of its writers
		for i, group := range groups {
			for _, u := range group {
				if u.mount.GetReadonly() == readOnly {
					inv.store(slots[i], u)
				}
			}
		}
	}
	slots = slices.DeleteFunc(slots, func(slot *Slot) bool { return len(slot.Places) == 0 })
	slices.SortFunc(slots, func(a, b *Slot) int { return cmp.Compare(a.Series().Path(), b.Series().Path()) })
	inv.slots = append(inv.slots, slots...)
}

// sameOwner reports whether two uses may share a repository. Users can be limited to a stack, or to a service without one.
func sameOwner(a, b *use) bool {
	stack := stackname.FromLabel(a.spec.GetAnnotations())
	return a.GetNodeId() == b.GetNodeId() && (a.owner == b.owner || stack != "" && stack == stackname.FromLabel(b.spec.GetAnnotations()))
}

// isLinked reports whether two uses on one node must be stored at the same moment.
func (u *use) isLinked(other *use) bool {
	bothWrite := !u.mount.GetReadonly() && !other.mount.GetReadonly()
	return OwnSeries(u.record) == OwnSeries(other.record) || bothWrite && overlap(u.GetName(), other.GetName())
}

func overlap(a, b string) bool {
	return a == b || IsDirectory(a) && IsDirectory(b) && hostpath.Overlap(a, b)
}

// groupSlot returns the empty backups of a group. They keep their name when services join it.
func (inv *Inventory) groupSlot(group []*use) *Slot {
	series := func(u *use) Series { return Series{u.record.GetService(), u.record.GetSlot(), true} }
	lastGood := func(u *use) int64 { return series(u).Status(inv.s).GetGood().GetStartedAt().GetSeconds() }
	isJob := func(u *use) int { return map[bool]int{true: 1}[model.IsJob(u.spec)] }
	first := slices.MinFunc(group, func(a, b *use) int {
		return cmp.Or(cmp.Compare(lastGood(b), lastGood(a)), cmp.Compare(isJob(a), isJob(b)), cmp.Compare(series(a).Path(), series(b).Path()))
	})
	slot := &Slot{
		Service: first.owner, Record: first.record, All: true, Status: series(first).Status(inv.s), Target: inv.all,
		Labels: map[string]string{volumespec.BackupLabel: defaultSchedule}, PauseLimit: DefaultPauseLimit,
		isShadowed: first.hasOwn,
	}
	slot.Config, _ = ParseConfig(slot.Labels) // it is valid
	for _, u := range group {
		if !slices.ContainsFunc(slot.Members, func(m *skepv1.Slot) bool { return OwnSeries(m) == OwnSeries(u.record) }) {
			slot.Members, slot.Doubt = append(slot.Members, volumes.SlotOf(u.record)), cmp.Or(slot.Doubt, volumes.Doubt(inv.s, u.record))
		}
	}
	return slot
}

// orderDirectories completes the orders of the directories with how all services use the paths around them.
func (inv *Inventory) orderDirectories() {
	var binds []*use
	for _, u := range inv.uses {
		if u.GetKind() == skepv1.Place_DIRECTORY {
			binds = append(binds, u)
		}
	}
	for _, slot := range inv.slots {
		for _, order := range slot.Places {
			if IsDirectory(order.GetName()) {
				inv.orderDirectory(order, slot.NodeID(), binds)
			}
		}
	}
}

func (inv *Inventory) orderDirectory(order *skepv1.PlaceOrder, nodeID string, binds []*use) {
	dir := order.GetName()
	for _, u := range binds {
		if u.GetNodeId() != "" && u.GetNodeId() != nodeID || !hostpath.Overlap(dir, u.GetName()) {
			continue
		}
		writes, isBelow := !u.mount.GetReadonly(), u.GetName() != dir && hostpath.Within(dir, u.GetName())
		isSeparate := inv.stored[location{nodeID, u.GetName()}] != nil || u.GetCoverage() == skepv1.Place_EXCLUDED
		if isBelow && isSeparate {
			if !slices.Contains(order.GetNested(), u.GetName()) {
				order.Nested = append(order.Nested, u.GetName())
			}
			continue
		}
		order.Written = order.GetWritten() || writes
		if isAbove := u.GetName() != dir && !isBelow; writes && isAbove && len(u.GetName()) > len(order.GetWithin()) {
			order.Within = u.GetName()
		}
	}
}
