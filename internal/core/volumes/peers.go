package volumes

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/constraint"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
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
		if u := first(q.get(name).GetUsers(), q.owns); p.NodeID == "" {
			p.NodeID = u.GetNodeId()
		}
	}
	return p
}

// SharingWarnings names the tasks of a spec that will not see what another service writes to a volume. Unlike the other
// warnings, these need no data to exist yet. old is nil for a new service.
func SharingWarnings(s *store.Snapshot, old, spec *api.ServiceSpec) (list []string) {
	grows := model.Replicas(spec) > max(1, model.Replicas(old))
	if !Tracked(spec) || old != nil && !grows {
		return nil
	}
	b, name := open(s), spec.GetAnnotations().GetName()
	for _, m := range mountsOf(standIn(&api.Service{Spec: spec}, firstSlot(s, spec))) {
		if m.perSlot() || m.perNode() {
			continue
		}
		writer, recorded := writerOf(s, name, m.name), slices.ContainsFunc(b.get(m.name).GetUsers(), writes)
		switch {
		case writer != nil && !recorded && old == nil && nodesFor(b.s, spec, writer) == 0:
			list = append(list, fmt.Sprintf("service %s does not see what service %s writes to volume %s, because no node meets the "+
				"constraints of both", name, writer.GetAnnotations().GetName(), m.name))
		case (writer != nil || recorded) && grows && m.readOnly && nodesFor(b.s, spec) > 1:
			list = append(list, fmt.Sprintf("service %s has several replicas that read volume %s: those on other nodes than its data get an "+
				"empty one. Add a constraint for that node", name, m.name))
		}
	}
	return list
}

// writerOf returns the spec of a service other than except that writes to a volume, or nil.
func writerOf(s *store.Snapshot, except, name string) *api.ServiceSpec {
	for service := range s.Services() {
		if spec := service.GetSpec(); Tracked(spec) && model.NameOf(service) != except &&
			slices.ContainsFunc(mountsOf(standIn(service, firstSlot(s, spec))), func(m mount) bool { return m.name == name && !m.readOnly }) {
			return spec
		}
	}
	return nil
}

// nodesFor counts the nodes that meet the constraints of some services.
func nodesFor(s *store.Snapshot, specs ...*api.ServiceSpec) (count int) {
	var all []constraint.Constraint
	for _, spec := range specs {
		constraints, _ := teams.Constraints(s, spec) // they are valid
		all = append(all, constraints...)
	}
	for n := range s.Nodes() {
		if constraint.MatchAll(all, n) {
			count++
		}
	}
	return count
}
