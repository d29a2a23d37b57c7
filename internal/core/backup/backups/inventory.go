package backups

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Inventory lists the places where the services of a swarm keep data, and the backups that store them. Everything that
// speaks of coverage reads it. Its methods return only what is within the scope of its snapshot.
type Inventory struct {
	scoped, s *store.Snapshot
	records   volumes.Reader
	targets   []*skepv1.BackupTarget
	all       *skepv1.BackupTarget

	uses  []*use
	slots []*Slot
	// unstarted are the places that a slot mounts, and that no task of it has started on yet.
	unstarted []*use
	// usesAt has the uses of each location.
	usesAt map[location][]*use
	// stored has the slot whose backups store each location.
	stored map[location]*Slot
	// homes has the home copies of the volumes, and hasHome their names.
	homes   map[location]bool
	hasHome map[string]bool
}

// location is a volume or a directory on a node.
type location struct{ nodeID, name string }

// use is a place of one slot.
type use struct {
	*skepv1.Place
	selection

	owner *api.Service
	mount *api.Mount
	// record is that of the slot; nil until a task has started. For a slot without volumes, it only names the node.
	record *skepv1.SlotVolumes
	// volume is nil for a directory.
	volume *skepv1.LocalVolume
	// isAsked is set if a target with --all or a label asks for its backups.
	isAsked bool
	// isOversized is set if it waits for the user to include it, and isDismissed if it may lack a backup.
	isOversized, isDismissed bool
}

func (u *use) location() location { return location{u.GetNodeId(), u.GetName()} }

// isStorable reports whether a backup is meant to store the place, and can.
func (u *use) isStorable() bool { return u.GetCoverage() == skepv1.Place_COVERED && u.record != nil }

func (u *use) uncover(reason, remedy string) {
	if u.GetCoverage() == skepv1.Place_COVERED {
		u.Coverage, u.Reason, u.Remedy = skepv1.Place_NOT_COVERED, reason, remedy
	}
}

// Take returns the inventory of a snapshot. It reads all services.
func Take(s *store.Snapshot) *Inventory { return TakeWith(s, volumes.NewReader(s)) }

// TakeWith is Take for a caller that has a reader of the same snapshot.
func TakeWith(s *store.Snapshot, records volumes.Reader) *Inventory {
	inv := &Inventory{scoped: s, s: s.Whole(), records: records, targets: Targets(s), all: AllTarget(s), stored: map[location]*Slot{}}
	var services []*api.Service
	for service := range inv.s.Services() {
		a := service.GetSpec().GetAnnotations()
		hasData := len(service.GetSpec().GetTask().GetContainer().GetMounts()) > 0 || a.GetLabels()[volumespec.BackupDumpLabel] != ""
		if hasData && workload.OneOffOf(a) == "" && !strings.HasPrefix(a.GetName(), model.GitJobPrefix) {
			services = append(services, service)
		}
	}
	store.SortBy(services, func(v *api.Service) string { return model.NameOf(v) }, strings.Compare)
	usesOf := map[*api.Service][]*use{}
	for _, service := range services {
		inv.addUses(service)
	}
	inv.usesAt = map[location][]*use{}
	for _, u := range inv.uses {
		usesOf[u.owner], inv.usesAt[u.location()] = append(usesOf[u.owner], u), append(inv.usesAt[u.location()], u)
	}
	choices := dismissed().Get(inv.s)
	inv.holdOversized(choices.GetOversized())
	for _, service := range services {
		inv.addOwnSlots(service, usesOf[service])
	}
	inv.addGroups()
	inv.continueSeries()
	inv.orderDirectories()
	holds, recovery := holds.List(s), recoveries.Get(s)
	for _, slot := range inv.slots {
		if why := cmp.Or(slot.awaited(holds), slot.unrecovered(inv.s, recovery)); why != "" {
			slot.Doubt = "its tasks are " + why
		}
	}
	for _, u := range inv.uses {
		slot := inv.stored[u.location()]
		u.describe(slot)
		u.judge(slot, choices.GetKeys())
		if slot != nil && volumespec.IsImplicit(u.mount) {
			slot.Unguarded = append(slot.Unguarded, u.GetName())
		}
	}
	return inv
}

// addUses adds the places of a service.
func (inv *Inventory) addUses(service *api.Service) {
	c := selectionOf(service.GetSpec(), inv.all)
	c.isInCopy = !c.asksForBackups() && stackcopies.OfService(inv.s, service.GetSpec()) != nil
	var records []*skepv1.SlotVolumes
	if volumespec.HasNodeVolume(service.GetSpec().GetTask()) {
		records = inv.records.List(model.NameOf(service))
	}
	found := gaps(inv.s, service.GetSpec(), records)
	records = slices.DeleteFunc(records, func(r *skepv1.SlotVolumes) bool { return volumes.Surplus(inv.s, r) })
	for _, m := range service.GetSpec().GetTask().GetContainer().GetMounts() {
		u := use{Place: c.place(m, inv.targets), selection: c, owner: service, mount: m}
		u.isAsked = inv.all != nil || c.ownStores(u.Place, m)
		switch {
		case u.Place == nil:
		case u.GetKind() == skepv1.Place_VOLUME:
			inv.addVolume(u, records, found)
		case u.GetKind() == skepv1.Place_DIRECTORY:
			inv.addDirectory(&u)
		default:
			inv.uses = append(inv.uses, &u)
		}
	}
}

// addVolume adds a use for each copy of a volume that the slots of a service have.
func (inv *Inventory) addVolume(template use, records []*skepv1.SlotVolumes, gaps []Gap) {
	var added []location
	var unstarted []*use
	for _, record := range records {
		current := record.GetCurrent()
		i := slices.IndexFunc(current.GetVolumes(), func(v *skepv1.LocalVolume) bool { return v.GetSource() == template.mount.GetSource() })
		if i < 0 && current != nil {
			u := template
			u.Place = proto.CloneOf(u.Place)
			u.Hostname, unstarted = current.GetHostname(), append(unstarted, &u)
		}
		if i < 0 || slices.Contains(added, location{current.GetNodeId(), current.GetVolumes()[i].GetName()}) {
			continue
		}
		u := template
		u.Place, u.record, u.volume = proto.CloneOf(u.Place), record, current.GetVolumes()[i]
		u.Name, u.NodeId, u.Hostname = u.volume.GetName(), current.GetNodeId(), current.GetHostname()
		added = append(added, u.location())
		if isOwn := u.hasOwn && !u.dumps() && !u.mount.GetReadonly(); !isOwn {
			if !inv.isHome(u.location()) && (inv.hasHome[u.GetName()] || !u.mount.GetReadonly()) { // without a writer, it has no home
				u.uncover("it is a separate copy", "give the service a schedule with the label "+volumespec.BackupLabel+", or "+excludeAdvice(u.Place))
			}
			inv.checkNode(&u)
		}
		inv.uses = append(inv.uses, &u)
	}
	for _, gap := range gaps {
		if slices.Contains(gap.Sources, template.mount.GetSource()) {
			inv.addGap(template, gap)
			return
		}
	}
	if template.mount.GetReadonly() {
		return
	}
	if len(added) == 0 {
		inv.uses = append(inv.uses, &template)
	}
	if len(added)+len(unstarted) == 0 {
		unstarted = append(unstarted, &template)
	}
	inv.unstarted = append(inv.unstarted, unstarted...)
}

// addGap adds a volume that its node cannot back up.
func (inv *Inventory) addGap(u use, gap Gap) {
	u.Place = proto.CloneOf(u.Place)
	if u.dumps() { // the gap prevents the dump too
		u.Coverage, u.isAsked = skepv1.Place_COVERED, true
	}
	u.uncover(gap.explain())
	inv.uses = append(inv.uses, &u)
}

func (inv *Inventory) isHome(at location) bool {
	if inv.homes == nil {
		inv.homes, inv.hasHome = map[location]bool{}, map[string]bool{}
		for nodeID, volume := range inv.records.Homes() {
			inv.homes[location{nodeID, volume}], inv.hasHome[volume] = true, true
		}
	}
	return inv.homes[at]
}

func (inv *Inventory) addDirectory(u *use) {
	record, isSpread := inv.siteOf(u.owner)
	if isSpread {
		u.uncover("the tasks of its service are on several nodes", "keep them on one node with a constraint, or "+excludeAdvice(u.Place))
	} else if record != nil {
		u.record, u.NodeId, u.Hostname = record, record.GetCurrent().GetNodeId(), record.GetCurrent().GetHostname()
		inv.checkNode(u)
	} else {
		inv.unstarted = append(inv.unstarted, u)
	}
	inv.uses = append(inv.uses, u)
}

// checkNode uncovers a place whose node cannot store it.
func (inv *Inventory) checkNode(u *use) {
	switch n := inv.s.Node(u.GetNodeId()); {
	case n == nil || feature.Supported(n.GetDescription()):
	case model.Foreign(n.GetDescription()):
		u.uncover("node "+u.GetHostname()+" runs Docker Engine", "move the service to a node that runs Skep")
	default:
		u.uncover("node "+u.GetHostname()+" runs Skep "+feature.VersionOf(n), "upgrade that node")
	}
}

// describe completes a place from the slot that stores it, which may be nil or of another service.
func (u *use) describe(slot *Slot) {
	if slot == nil {
		return
	}
	u.Coverage, u.Reason, u.Remedy = skepv1.Place_COVERED, "", ""
	if slot.Err != nil {
		u.uncover("its backups are misconfigured", slot.Err.Error())
		return
	}
	u.Target, u.Slot, u.All = slot.Target.GetName(), volumes.SlotOf(slot.series), slot.series.All
	good := slot.Status.GetGood()
	if good != nil && includes(good, u.record, u.GetName()) {
		u.BackedUpAt, u.TestedAt = good.GetStartedAt(), slot.Status.GetGoodTest().GetStartedAt()
	}
	u.Failed = slot.Status.GetLast().GetError() != ""
	for _, report := range slot.Status.GetLast().GetPlaces() {
		ApplyReport(u.Place, report)
	}
}

// sees reports whether a service is within the scope.
func (inv *Inventory) sees(service *api.Service) bool {
	return inv.scoped.Service(service.GetId()) != nil
}

// Places returns the places by service. The caller must not modify them.
func (inv *Inventory) Places() (list []*skepv1.Place) {
	for _, u := range inv.uses {
		if u.GetService() == "" || !inv.sees(u.owner) {
			continue
		}
		p := u.Place
		if slot := inv.stored[u.location()]; slot != nil && !inv.sees(slot.Service) {
			p = proto.CloneOf(p)
			p.Slot = nil
		}
		list = append(list, p)
	}
	return list
}

// Uncovered returns the places that are neither covered nor excluded: of the service with a name, or of all for "".
func (inv *Inventory) Uncovered(service string) []*skepv1.Place {
	return slices.DeleteFunc(inv.Places(), func(p *skepv1.Place) bool {
		return p.GetCoverage() != skepv1.Place_NOT_COVERED || service != "" && p.GetService() != service
	})
}

// Unstarted returns the places that the labels of a service ask for, and that are not stored until a task has started on
// them.
func (inv *Inventory) Unstarted() (list []*skepv1.Place) {
	for _, u := range inv.unstarted {
		isMeant := u.GetCoverage() == skepv1.Place_COVERED || u.dumps() && !u.GetProblem()
		if u.hasOwn && isMeant && inv.sees(u.owner) {
			list = append(list, u.Place)
		}
	}
	return list
}

// AwaitsTask reports whether a service has a place that is meant to be stored, and on which no task has started.
func (inv *Inventory) AwaitsTask(service string) bool {
	return slices.ContainsFunc(inv.uses, func(u *use) bool {
		return u.GetService() == service && u.record == nil && (u.GetCoverage() == skepv1.Place_COVERED || u.dumps())
	})
}

// Slots returns all that is backed up: first what labels configure, and then what --all adds.
func (inv *Inventory) Slots() (list []Slot) {
	for _, slot := range inv.slots {
		if inv.sees(slot.Service) {
			list = append(list, *slot)
		}
	}
	return list
}

// SlotsOf returns those of Slots that store data of the service with a name.
func (inv *Inventory) SlotsOf(service string) (list []Slot) {
	for _, slot := range inv.slots {
		isMember := slices.ContainsFunc(slot.Members, func(m *skepv1.Slot) bool { return strings.EqualFold(m.GetService(), service) })
		if isMember && inv.sees(slot.Service) {
			list = append(list, *slot)
		}
	}
	return list
}

// Find returns the backups that a user means by a volume, the path of a directory, SERVICE or SERVICE.SLOT. A volume or a
// directory means those that have its files, and a service its own, if it has any.
func (inv *Inventory) Find(name string) (Slot, error) {
	matching := func(match func(Slot) bool) []Slot {
		return slices.DeleteFunc(inv.Slots(), func(slot Slot) bool { return !match(slot) })
	}
	record, err := volumes.Resolve(inv.scoped, name)
	found := matching(func(slot Slot) bool {
		isThere := record == nil || slot.NodeID() == record.GetCurrent().GetNodeId()
		return isThere && slot.Config.Mode != Dump && slices.Contains(slot.Names(), name)
	})
	if len(found) > 1 && record == nil {
		return Slot{}, model.Errorf(model.Invalid, "several nodes have %s: name a service that mounts it instead", name)
	}
	isNamed := func(m *skepv1.Slot) bool {
		if record != nil {
			return OwnSeries(m) == OwnSeries(record)
		}
		return strings.EqualFold(m.GetService(), name) || strings.EqualFold(volumes.SlotName(m), name)
	}
	if len(found) == 0 && model.KindOf(err) != model.Invalid {
		found = matching(func(slot Slot) bool { return slices.ContainsFunc(slot.Members, isNamed) })
	}
	if i := slices.IndexFunc(found, func(slot Slot) bool { return isNamed(volumes.SlotOf(slot.Record)) }); len(found) > 0 {
		return found[max(i, 0)], nil
	}
	for _, p := range inv.Places() {
		if p.GetName() != name && !strings.EqualFold(p.GetService(), cmp.Or(record.GetService(), name)) || model.KindOf(err) == model.Invalid {
			continue
		}
		if p.GetCoverage() == skepv1.Place_COVERED && p.GetTarget() != "" {
			return Slot{}, model.Errorf(model.Precondition, "%s of service %s is backed up with another service: name that service, or %s",
				Title(p), p.GetService(), p.GetName())
		} else if p.GetCoverage() == skepv1.Place_EXCLUDED {
			return Slot{}, model.Errorf(model.Precondition, "%s of service %s is not backed up, because %s", Title(p), p.GetService(), p.GetReason())
		} else if p.GetCoverage() == skepv1.Place_NOT_COVERED {
			return Slot{}, model.Errorf(model.Precondition, "%s", Describe(p))
		}
	}
	return Slot{}, cmp.Or(err, model.Errorf(model.Precondition, "%s is not backed up: it has no data that a task has started on", name))
}

// IsDisplaced reports whether a transfer is replacing some of the data of a slot, or its node is away.
func (s Slot) IsDisplaced(state *store.Snapshot, all []*skepv1.VolumeTransfer) bool {
	if s.awaited(holds.List(state)) != "" {
		return true
	}
	return !model.NodeReady(state.Node(s.NodeID())) || slices.ContainsFunc(s.Members, func(m *skepv1.Slot) bool {
		last := transfers.Last(all, m)
		return last != nil && !transfers.Ended(last)
	})
}

// unrecovered returns why a recovery, which may be nil, holds one of the slots whose data a slot has, or "".
func (s Slot) unrecovered(state *store.Snapshot, r *skepv1.Recovery) string {
	for i := 0; r != nil && i < len(s.Members); i++ {
		if places := recoveries.Awaited(state, r, volumes.Service(state, s.Members[i]).GetSpec(), s.Members[i].GetSlot()); len(places) > 0 {
			return recoveries.Waiting + places[0].GetName()
		}
	}
	return ""
}

// awaited returns the restore that some of the data of a slot waits for, or "".
func (s Slot) awaited(holds holds.Holds) (why string) {
	for i := 0; len(holds) > 0 && why == "" && i < len(s.Members); i++ {
		why = holds.Why(s.Members[i].GetService(), s.NodeID(), s.Names())
	}
	return why
}
