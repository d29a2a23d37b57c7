package volumes

import (
	"cmp"
	"iter"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// This file looks at the other services that mount a volume, so that a new one is created where all of them can run.

// Peers describes the services of a stack that need the same node as a task, because they mount one of its volumes or
// one of another peer's. It is only a preference.
type Peers struct {
	// Volumes are those that only the peers mount, and NodeID is the node that has one of them, or "".
	Volumes []string
	NodeID  string
	// Constraints are those of all peers.
	Constraints []constraint.Constraint
}

// Announce fills in what placement must know of a service that a deployment has yet to write.
func Announce(to *skepv1.DeploymentService, spec *api.ServiceSpec) {
	if Tracked(spec) {
		t := standIn(&api.Service{Spec: spec}, lowestSlot(spec))
		to.Volumes = append(Shared(t), Directories(t)...)
		to.Constraints = spec.GetTask().GetPlacement().GetConstraints()
	}
}

// stackServices returns the services of a task's stack. Those without a stack count as one.
func (q *query) stackServices() iter.Seq[*api.Service] {
	if stack := stackname.FromLabel(q.spec.GetAnnotations()); stack != "" {
		return q.s.ServicesOfStack(stack)
	}
	return func(yield func(*api.Service) bool) {
		for service := range q.s.Services() {
			if stackname.FromLabel(service.GetSpec().GetAnnotations()) == "" && !yield(service) {
				return
			}
		}
	}
}

// stackMates returns the other services of a task's stack that have volumes, as its running deployment will leave them.
func (q *query) stackMates() (list []*skepv1.DeploymentService) {
	stack, seen := stackname.FromLabel(q.spec.GetAnnotations()), map[string]bool{q.spec.GetAnnotations().GetName(): true}
	if d := deployments.Records().Get(q.s, stack); d.GetEnded() == nil {
		for _, s := range d.GetServices() {
			if s.GetServiceId() == "" && !seen[s.GetName()] {
				list, seen[s.GetName()] = append(list, s), true
			}
		}
	}
	for service := range q.stackServices() {
		if spec := service.GetSpec(); Tracked(spec) && !seen[model.NameOf(service)] {
			list = append(list, new(skepv1.DeploymentService))
			Announce(list[len(list)-1], spec)
		}
	}
	return list
}

// peers returns the peers of a task with some volumes.
func (q *query) peers(own []string) (p Peers) {
	names, rest := slices.Clone(own), q.stackMates()
	for i := 0; i < len(names); i++ {
		rest = slices.DeleteFunc(rest, func(s *skepv1.DeploymentService) bool {
			if !SameData(names[i], s.GetVolumes()) {
				return false
			}
			constraints, _ := constraint.ParseConstraints(s.GetConstraints()) // the service is refused for invalid ones
			p.Constraints = append(p.Constraints, constraints...)
			for _, name := range s.GetVolumes() {
				if !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
			return true
		})
	}
	p.Volumes = names[len(own):]
	dirs := slices.DeleteFunc(slices.Clone(p.Volumes), func(name string) bool { return !IsDirectory(name) })
	p.NodeID = cmp.Or(q.createdOn(dirs), q.sharedOn(dirs)).GetNodeId()
	for _, name := range p.Volumes {
		p.NodeID = cmp.Or(p.NodeID, q.get(name).GetHomeNodeId())
	}
	return p
}

// expectsWriter reports whether another service of the task's stack writes to a volume. One that a running deployment has
// yet to create may do so.
func (q *query) expectsWriter(name string) bool {
	if d := deployments.Records().Get(q.s, stackname.FromLabel(q.spec.GetAnnotations())); d.GetEnded() == nil {
		for _, s := range d.GetServices() {
			isNew := s.GetServiceId() == "" && q.s.IDByName(model.Services, s.GetName()) == ""
			if isNew && slices.Contains(s.GetVolumes(), name) {
				return true
			}
		}
	}
	return writerAmong(q.s, q.stackServices(), q.slot.GetService(), name) != nil
}

// writerAmong returns the spec of a service other than except that writes to a volume, or nil.
func writerAmong(s *store.Snapshot, services iter.Seq[*api.Service], except, name string) *api.ServiceSpec {
	for service := range services {
		spec := service.GetSpec()
		isCandidate := MayMount(spec.GetTask(), name) && Tracked(spec) && model.NameOf(service) != except
		writes := func(m mount) bool { return m.name == name && !m.readOnly }
		if isCandidate && slices.ContainsFunc(mountsOf(standIn(service, firstSlot(s, spec))), writes) {
			return spec
		}
	}
	return nil
}
