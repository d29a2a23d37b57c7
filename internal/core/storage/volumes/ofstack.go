package volumes

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// OfStack is a local volume that a stack's services mount or have mounted, or whose name fits the stack.
type OfStack struct {
	Name string
	// Copies are those that the swarm knows of, without the lost ones and those of removed nodes.
	Copies []*skepv1.ListedCopy
	// HasDriverOptions is set if its data is not on the disks of the nodes.
	HasDriverOptions bool
	// IsDeclared is set if a service of the stack mounts it as a volume that the stack creates, and not as an external one.
	IsDeclared bool
	// IsMounted is set if a service of the stack mounts it in any way.
	IsMounted bool
	// IsUsed is set if a service of the stack mounts it or has mounted it.
	IsUsed bool
	// IsMountedElsewhere and IsUsedElsewhere say the same of the services of other stacks, and of none.
	IsMountedElsewhere, IsUsedElsewhere bool
}

// ListOfStack returns the volumes that a stack may own, by name. s must have the whole swarm. isKnown reports
// whether the swarm still has anything of a stack.
func ListOfStack(s *store.Snapshot, stack string, isKnown func(stack string) bool) []OfStack {
	rs, byName := open(s), map[string]*OfStack{}
	for _, r := range rs.all() {
		for _, c := range r.GetCopies() {
			if c.GetName() == "" {
				continue
			}
			v := cmp.Or(byName[c.GetName()], &OfStack{Name: c.GetName()})
			byName[v.Name] = v
			v.HasDriverOptions = v.HasDriverOptions || c.GetExternal()
			if !c.GetLost() && s.Node(c.GetNodeId()) != nil {
				v.Copies = append(v.Copies, rs.listed(s, r, c))
			}
			for _, u := range r.GetUsers() {
				isOwn := belongsTo(s, u.GetService(), stack, isKnown)
				v.IsUsed = v.IsUsed || isOwn
				v.IsUsedElsewhere = v.IsUsedElsewhere || !isOwn && !u.GetUnmounted()
			}
		}
	}
	var list []OfStack
	services := slices.Collect(s.ServicesOfStack(stack))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		mountsIt := func(service *api.Service) bool { return rs.mayMount(service, name) } // a global service is no consumer
		if v := byName[name]; v.IsUsed || stackname.Contains(stack, name) || slices.ContainsFunc(services, mountsIt) {
			rs.addMounts(v, stack)
			list = append(list, *v)
		}
	}
	return list
}

// belongsTo reports whether a service is in a stack. Of a removed service only the name is left, which goes to
// the longest stack that is known.
func belongsTo(s *store.Snapshot, service, stack string, isKnown func(stack string) bool) bool {
	if current := s.Service(s.IDByName(model.Services, service)); current != nil {
		return stackname.Same(stackname.FromLabel(current.GetSpec().GetAnnotations()), stack)
	}
	isCloser := func(other string) bool { return len(other) > len(stack) && isKnown(other) }
	return stackname.Contains(stack, service) && !slices.ContainsFunc(stackname.Candidates(service), isCloser)
}

// addMounts completes a volume from the specs of the services, which may not have started yet.
func (rs *recordSet) addMounts(v *OfStack, stack string) {
	for service := range rs.s.Services() {
		if !rs.mayMount(service, v.Name) {
			continue
		}
		if !stackname.Same(stackname.FromLabel(service.GetSpec().GetAnnotations()), stack) {
			v.IsMountedElsewhere, v.IsUsedElsewhere = true, true
			continue
		}
		v.IsMounted, v.IsUsed = true, true
		for _, m := range service.GetSpec().GetTask().GetContainer().GetMounts() {
			if rs.mounts(service, m, v.Name) && stackname.Same(m.GetVolumeOptions().GetLabels()[stackname.Label], stack) {
				v.IsDeclared = true
			}
		}
	}
}
