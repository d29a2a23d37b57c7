// Package stackdata finds the data of a stack in backups.Inventory, for the requests that back up, restore or move all of
// it. It decides which of that takes part, and which must be replaced together. It has no state, and its functions read an
// immutable snapshot. Package transfers carries out the moves and restores.
package stackdata

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Data is the data of one stack.
type Data struct {
	// Stack is the key of its name.
	Stack string
	// Services are the names of its services, sorted.
	Services []string
	Items    []Item
	// LeftOut describes the services with data that have the stack's label, and are not its members.
	LeftOut []string
}

// Item is a volume or a directory on one node, with all its uses in the stack.
type Item struct {
	// Place is one of those uses.
	*skepv1.Place

	// Slots are those that have used it on its node, and Services the services of the stack that mount it.
	Slots    []*skepv1.Slot
	Services []string
	// IsWritten is set if one of these services can write to it, and IsDumped if the backup of one is a dump.
	IsWritten, IsDumped bool
	// Outsider describes a service of another stack, or of none, that also mounts it; "" if there is none.
	Outsider string
}

// StackOf returns the key of a service's stack, or "". A label does not make the service of another owner a member.
func StackOf(s *store.Snapshot, service *api.Service) string {
	stack := stackname.OfService(service.GetSpec().GetAnnotations())
	if len(stackname.Owner(model.NameOf(service), users.Stacks(s.Whole()))) > len(stack) {
		return ""
	}
	return stackname.Key(stack)
}

// Services returns the names of a stack's services, sorted.
func Services(s *store.Snapshot, stack string) (names []string) {
	for service := range s.ServicesOfStack(stack) {
		if s.Service(service.GetId()) != nil && stackname.Same(StackOf(s, service), stack) {
			names = append(names, model.NameOf(service))
		}
	}
	slices.Sort(names)
	return names
}

// Exists reports whether a stack has services, or has left backups or transfers. The caller must have it in its scope.
func Exists(s *store.Snapshot, stack string) bool {
	hasBackups := slices.ContainsFunc(backups.List(s), func(b *skepv1.BackupStatus) bool { return stackname.Same(b.GetStack(), stack) })
	return stack != "" && (hasBackups || len(Services(s, stack))+len(transfers.OfStack(s, stack)) > 0 || holds.OfStack(s, stack) != nil)
}

// Namesake returns the replica, as SERVICE.SLOT, that a name selects as that of a service or a volume; "" if there is
// none.
func Namesake(s *store.Snapshot, name string) string {
	record, err := volumes.Resolve(s, name)
	first := &skepv1.Slot{Service: name, Slot: 1}
	hasBackups := slices.ContainsFunc(backups.List(s), func(b *skepv1.BackupStatus) bool {
		return strings.EqualFold(b.GetSlot().GetService(), name)
	})
	switch {
	case err == nil:
		return volumes.SlotName(record)
	case volumes.Service(s, first) != nil, hasBackups:
		return volumes.SlotName(first)
	case model.KindOf(err) != model.NotFound: // several replicas have a volume of that name
		return "SERVICE.SLOT"
	default:
		return ""
	}
}

// Of returns the data of a stack that has services.
func Of(s *store.Snapshot, stack string) (Data, error) {
	d := Data{Stack: stackname.Key(stack), Services: Services(s, stack)}
	if len(d.Services) == 0 {
		return d, withoutServices(s, stack)
	}
	inv, records := backups.Take(s.Whole()), volumes.List(s.Whole(), "")
	var unplaced, others []*skepv1.Place
	for _, p := range inv.Places() {
		switch {
		case !d.Has(p):
			others = append(others, p)
		case p.GetNodeId() == "":
			unplaced = append(unplaced, p)
		default:
			d.add(s, inv, p)
		}
	}
	for _, p := range unplaced { // as that of a job which has not run; it will follow the others
		d.add(s, inv, p)
	}
	for i := range d.Items {
		d.Items[i].Slots, d.Items[i].Outsider = d.Items[i].slots(records), d.Items[i].outsider(s, others)
	}
	for service := range s.ServicesOfStack(stack) {
		name := model.NameOf(service)
		if s.Service(service.GetId()) != nil && slices.ContainsFunc(others, func(p *skepv1.Place) bool { return p.GetService() == name }) {
			d.LeftOut = append(d.LeftOut, "service "+name+" is left out, because its name does not belong to stack "+d.Stack+": name it instead")
		}
	}
	return d, nil
}

// withoutServices returns the error for a stack that has no services.
func withoutServices(s *store.Snapshot, stack string) error {
	var names []string
	for _, status := range backups.List(s) {
		if name := volumes.SlotName(status.GetSlot()); stack != "" && stackname.Same(status.GetStack(), stack) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return model.Errorf(model.NotFound, "stack %.64q has no services: `skep ls` lists the stacks", stack)
	}
	return model.Errorf(model.NotFound, "stack %s has no services: for the data that it had, name each of %s instead",
		stack, strings.Join(names, ", "))
}

// Has reports whether a place is of one of the stack's services.
func (d *Data) Has(p *skepv1.Place) bool { return slices.Contains(d.Services, p.GetService()) }

// add merges a use into the item of its data.
func (d *Data) add(s *store.Snapshot, inv *backups.Inventory, p *skepv1.Place) {
	i := slices.IndexFunc(d.Items, func(it Item) bool {
		return p.GetName() != "" && it.GetName() == p.GetName() && (p.GetNodeId() == "" || p.GetNodeId() == it.GetNodeId())
	})
	if i < 0 {
		i, d.Items = len(d.Items), append(d.Items, Item{Place: p})
	}
	it := &d.Items[i]
	if it.IsExcluded() && p.GetNodeId() == it.GetNodeId() { // it is only excluded if all of its uses are
		it.Place = p
	}
	writes := func(m *api.Mount) bool { return path.Clean(m.GetTarget()) == p.GetPath() && !m.GetReadonly() }
	dumps := func(slot backups.Slot) bool { return slot.Config.Mode == backups.Dump }
	spec := volumes.Service(s, &skepv1.Slot{Service: p.GetService()}).GetSpec()
	it.IsWritten = it.IsWritten || slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), writes)
	it.IsDumped = it.IsDumped || slices.ContainsFunc(inv.SlotsOf(p.GetService()), dumps)
	if !slices.Contains(it.Services, p.GetService()) {
		it.Services = append(it.Services, p.GetService())
	}
}

// IsExcluded reports whether labels leave it out of backups.
func (it Item) IsExcluded() bool { return it.GetCoverage() == skepv1.Place_EXCLUDED }

// slots finds the slots of an item among the records of all.
func (it Item) slots(records []*skepv1.SlotVolumes) (list []*skepv1.Slot) {
	isDirectory := it.GetKind() == skepv1.Place_DIRECTORY
	for _, r := range records {
		uses := volumes.Has(r.GetCurrent(), it.GetName()) || isDirectory && slices.Contains(it.Services, r.GetService())
		if uses && it.GetNodeId() != "" && r.GetCurrent().GetNodeId() == it.GetNodeId() {
			list = append(list, volumes.SlotOf(r))
		}
	}
	for _, service := range it.Services {
		isListed := slices.ContainsFunc(list, func(slot *skepv1.Slot) bool { return slot.GetService() == service })
		if isDirectory && !isListed { // it has no volumes
			list = append(list, &skepv1.Slot{Service: service, Slot: 1})
		}
	}
	// A removed service must not stand for the data.
	isMember := func(slot *skepv1.Slot) bool { return slices.Contains(it.Services, slot.GetService()) }
	if i := slices.IndexFunc(list, isMember); i > 0 {
		list[0], list[i] = list[i], list[0]
	}
	return list
}

// outsider describes the service of one of some places that shares the item. It names none outside the scope of s.
func (it Item) outsider(s *store.Snapshot, others []*skepv1.Place) string {
	i := slices.IndexFunc(others, func(p *skepv1.Place) bool {
		isThere := p.GetNodeId() == "" || p.GetNodeId() == it.GetNodeId()
		return isThere && it.GetName() != "" && holds.Overlap([]string{it.GetName()}, []string{p.GetName()})
	})
	switch {
	case i < 0:
		return ""
	case volumes.Service(s, &skepv1.Slot{Service: others[i].GetService()}) == nil:
		return "a service outside your scope"
	default:
		return "service " + others[i].GetService()
	}
}
